package mirror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Tags asks upstream for the tags of a repository. query is sent along (n, last). It returns the answer's body and
// header. The errors are those of Manifest.
func (m *Mirror) Tags(ctx context.Context, repo Repository, query string) ([]byte, http.Header, error) {
	return m.list(ctx, repo, "tags/list", query, "application/json")
}

// Referrers asks upstream for the referrers of a digest. query is sent along (artifactType, n, last). If the registry
// does not have that API, it reads the fallback tag, so that clients do not have to (distribution-spec, "Referrers
// Tag Schema"). It returns the answer's body and header. Clients without a query share one list for a few seconds, and
// while upstream is down.
func (m *Mirror) Referrers(ctx context.Context, repo Repository, d digest.Digest, query string) ([]byte, http.Header, error) {
	if query != "" {
		content, header, err := m.list(ctx, repo, "referrers/"+d.String(), query, ocispec.MediaTypeImageIndex)
		if refused, ok := errors.AsType[*upstreams.UpstreamError](err); !ok || refused.Down() {
			return content, header, err
		}
	}
	index, err := m.manifests.Referrers(ctx, repo, d)
	if err != nil {
		return nil, nil, err
	}
	return index.Content, http.Header{"Content-Type": {index.MediaType}}, nil
}

// list asks upstream for a list. Lists change, so they are not stored.
func (m *Mirror) list(ctx context.Context, repo Repository, path, query, accept string) ([]byte, http.Header, error) {
	up, err := m.upstreams.Find(repo.Upstream)
	if err != nil {
		return nil, nil, err
	}
	key := upstreams.ObjectKey{Repo: repo, What: path}
	if err := m.failures.Recent(key, time.Now()); err != nil {
		return nil, nil, err
	}
	if query != "" {
		path += "?" + query
	}
	content, header, err := up.Quick.List(ctx, repo, path, accept)
	if err != nil {
		return nil, nil, m.failures.Add(key, err, time.Now())
	}
	return content, header, nil
}

func (m *Mirror) serveReferrers(w http.ResponseWriter, r *http.Request, repo Repository, target pullapi.Target) error {
	d, _ := target.Digest()
	content, answer, err := m.Referrers(r.Context(), repo, d, listQuery(r))
	if err != nil {
		return err
	}
	serveList(w, r, content, answer)
	return nil
}

func (m *Mirror) serveTags(w http.ResponseWriter, r *http.Request, repo Repository) error {
	content, answer, err := m.Tags(r.Context(), repo, listQuery(r))
	if err != nil {
		return err
	}
	serveList(w, r, content, answer)
	return nil
}

// listQuery returns a request's query without the parameter ns, which is for the mirror.
func listQuery(r *http.Request) string {
	query := r.URL.Query()
	query.Del("ns")
	return query.Encode()
}

// serveList sends upstream's answer to the client.
func serveList(w http.ResponseWriter, r *http.Request, content []byte, answer http.Header) {
	for _, name := range []string{"Content-Type", "Oci-Filters-Applied"} {
		if value := answer.Get(name); value != "" {
			w.Header().Set(name, value)
		}
	}
	if next := nextPage(answer.Get("Link"), r.URL.Path, pullapi.Namespace(r)); next != "" {
		w.Header().Set("Link", next)
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(content)))
	if r.Method != http.MethodHead {
		_, _ = w.Write(content) // it fails only if the client has hung up
	}
}

// nextPage changes upstream's link to the next page (RFC 8288, <url>; rel="next") so that it leads to this mirror.
func nextPage(link, path, ns string) string {
	target, _, ok := strings.Cut(strings.TrimPrefix(link, "<"), ">")
	if !ok || !strings.HasPrefix(link, "<") {
		return ""
	}
	u, err := url.Parse(target)
	if err != nil {
		return ""
	}
	query := u.Query()
	query.Del("ns")
	if ns != "" {
		query.Set("ns", ns)
	}
	return fmt.Sprintf(`<%s?%s>; rel="next"`, path, query.Encode())
}
