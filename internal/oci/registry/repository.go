// Package registry reads and writes a repository of an OCI registry. The mirror, nodes, and the commands that push,
// pull and copy images use it.
//
// It builds on oras-go, which handles tags, referrers and credentials. This package adds:
//   - reads of manifests and lookups of blobs that cope with missing or wrong headers, and with a refused HEAD;
//   - a check that the registry can send what it claims to have (Check);
//   - a limited number of retries with growing pauses;
//   - errors that say what to do;
//   - reads of blobs that continue after a broken connection (OpenRange);
//   - one classification of errors (Classify), and new logins in place of expired ones;
//   - the requests of streamed and chunked uploads (distribution-spec, "Pushing blobs");
//   - the same reads through a Shoal mirror. Package mirrorclient has the mirror's other requests.
//
// Credentials are sent only to the registry itself. oras-go removes them when it follows a redirect to another host,
// and an upload to another host is refused.
package registry

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/time/rate"
	"oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/stream"
)

// Config says how a registry is reached.
type Config struct {
	// PlainHTTP uses HTTP without TLS.
	PlainHTTP bool
	// TLS is used for HTTPS; nil means the system's certificate authorities.
	TLS *tls.Config
	// Dial opens all connections, without a proxy, for a registry whose name is no address. It may be nil.
	Dial func(context.Context) (net.Conn, error)
	// Direct is set for a registry that is a component of Shoal, and so takes no proxy. Dial and Namespace imply it.
	Direct bool
	// Name is set for a repository that is in no registry, such as a folder. It names the repository in errors.
	Name string
	// Reserves means that the registry takes the requests of Reserve.
	Reserves bool
	// Credential finds the credentials for a registry's host; nil means DockerLogins.
	Credential auth.CredentialFunc
	// Retry is DefaultRetry if Tries is 0.
	Retry Retry
	// Stall is how long the body of an answer may deliver no data before the request fails; 0 means 30 s.
	Stall time.Duration
	// Connections can be shared by several repositories of the registry. If it is nil, the repository has its own.
	Connections *Connections
	// Liveness can be shared by several repositories. If it is set, requests to a host that does not answer fail at
	// once for a while.
	Liveness *Liveness
	// Limiter limits the bytes of blobs that OpenRange reads. It can be shared. Its burst is the longest single read.
	// nil means no limit.
	Limiter *rate.Limiter
	// Retrying is called before a request is retried. It is called by several goroutines and must not block. It may
	// be nil.
	Retrying func(Retrying)
	// Help is quoted in errors.
	Help Help
	// UserAgent is "shoal" if it is empty.
	UserAgent string
	// OnlyHTTPS is for a registry that nobody has configured, and that is therefore untrusted. If it is set, all plain
	// HTTP requests fail. A public registry also cannot redirect to a private address. An untrusted registry could
	// otherwise redirect to addresses such as 169.254.169.254, from which machines get their credentials.
	OnlyHTTPS bool
	// Namespace is set if the host in the reference is a mirror. It names the registry that is mirrored, and is sent
	// as the query parameter ns, as containerd does.
	Namespace string
	// OnBehalf is for a Shoal mirror. If it is set, every request is for a Pod with this login, which may be
	// EmptyCredential. The mirror sends only what the registry allows that Pod to read.
	OnBehalf *auth.Credential
}

func (c Config) isOfShoal() bool { return c.Direct || c.Dial != nil || c.Namespace != "" }

// Repository is one repository of a registry. It implements oras.Target. Its errors are of type *Error.
type Repository struct {
	*remote.Repository
	// CountRead is told of the bytes that OpenRange reads, by several goroutines. Set it before the first use, or never.
	CountRead func(n int)

	retry     Retry
	retrying  func(Retrying) // may be nil
	help      Help
	name      string // see Config.Name
	reserves  bool
	outside   string        // the address to which the rule for proxies applies; "" for a component of Shoal
	limiter   *rate.Limiter // nil means no limit
	transport *transport
	base      http.RoundTripper // transport, with the namespace for a mirror
	logins    remote.Client     // base, with logins, redirects and retries
	throttles *throttles

	uploadLogin *atomic.Pointer[string]   // the Authorization header that an upload was last accepted with
	resolved    *atomic.Pointer[Manifest] // what Resolve has read last
	unreadable  *atomic.Pointer[error]    // why Check cannot read blobs
	listsByTag  *atomic.Bool              // the last list of referrers has come from the fallback tag
}

// Open prepares the repository that reference names: "host[:port]/name", with an optional tag or digest, which is
// stored in the field Reference. It sends no request.
func Open(reference string, cfg Config) (*Repository, error) {
	repo, err := remote.NewRepository(reference)
	if err != nil {
		return nil, fmt.Errorf("image reference %q: %w", reference, err)
	}
	if cfg.Retry.Tries == 0 {
		cfg.Retry = DefaultRetry()
	}
	if cfg.Stall == 0 {
		cfg.Stall = 30 * time.Second
	}
	if cfg.UserAgent == "" {
		cfg.UserAgent = "shoal"
	}
	if cfg.Credential == nil {
		logins, err := DockerLogins()
		if err != nil {
			return nil, err
		}
		cfg.Credential = logins.For(repo.Reference.Repository)
	}
	transport := newTransport(repo.Reference.Host(), cfg)
	var base http.RoundTripper = transport
	if cfg.OnlyHTTPS {
		base = httpsTransport{transport}
	}
	if cfg.Namespace != "" {
		base = &mirrorTransport{base: base, namespace: cfg.Namespace, pod: cfg.OnBehalf}
	}
	r := &Repository{
		Repository: repo, retry: cfg.Retry, retrying: cfg.Retrying, help: cfg.Help, name: cfg.Name, reserves: cfg.Reserves,
		limiter: cfg.Limiter, transport: transport, base: base, uploadLogin: new(atomic.Pointer[string]),
		resolved: new(atomic.Pointer[Manifest]), unreadable: new(atomic.Pointer[error]),
		listsByTag: new(atomic.Bool), throttles: &throttles{all: map[*func()]bool{}},
	}
	if !cfg.isOfShoal() {
		r.outside = r.URL("")
	}
	client := &auth.Client{
		Client:     &http.Client{Transport: &retryTransport{repo: r}, CheckRedirect: checkRedirect},
		Cache:      auth.NewCache(),
		Credential: cfg.Credential,
	}
	client.SetUserAgent(cfg.UserAgent)
	r.logins = newLoginClient(client)
	repo.Client = orasClient{r}
	repo.PlainHTTP = cfg.PlainHTTP
	// Old referrers indexes are left to the registry's garbage collector: many registries refuse deletes.
	repo.SkipReferrersGC = true
	return r, nil
}

// Transport returns the underlying http.RoundTripper, which neither logs in to the registry nor retries.
func (r *Repository) Transport() http.RoundTripper { return r.base }

// Distance returns the time of the quickest answer so far, or 0 if there was none.
func (r *Repository) Distance() time.Duration { return r.transport.distance.Time() }

// IsMirror reports whether the host is a mirror of the registry.
func (r *Repository) IsMirror() bool {
	_, is := r.base.(*mirrorTransport)
	return is
}

// Close closes idle connections that are not shared.
func (r *Repository) Close() { r.transport.CloseIdleConnections() }

// Name returns "host[:port]/repository", or Config.Name.
func (r *Repository) Name() string {
	return cmp.Or(r.name, r.Reference.Registry+"/"+r.Reference.Repository)
}

// URL returns the address of a path below the repository, such as "blobs/sha256:...".
func (r *Repository) URL(path string) string {
	scheme := "https"
	if r.PlainHTTP {
		scheme = "http"
	}
	return fmt.Sprintf("%s://%s/v2/%s/%s", scheme, r.Reference.Host(), r.Reference.Repository, path)
}

// Request sends a reading request to a path below the repository. An answer with a status of 400 or
// higher is an error, which StatusOf and Classify understand, but which gives no advice.
func (r *Repository) Request(ctx context.Context, method, path string, header http.Header) (*http.Response, error) {
	ctx = auth.AppendRepositoryScope(ctx, r.Reference, auth.ActionPull)
	req, err := http.NewRequestWithContext(ctx, method, r.URL(path), http.NoBody)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	return r.do(req)
}

// do sends a request with the repository's credentials. Answers with a status of 400 or higher are errors.
func (r *Repository) do(req *http.Request) (*http.Response, error) {
	resp, err := r.logins.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 400 {
		defer resp.Body.Close()
		return nil, ReadError(resp)
	}
	return resp, nil
}

// readAll reads up to limit bytes. op names the request for errors.
func (r *Repository) readAll(op string, body io.Reader, limit int64) ([]byte, error) {
	raw, err := stream.ReadAll(body, limit)
	if _, tooLong := errors.AsType[*stream.TooLongError](err); tooLong {
		return nil, r.wrongContent(op, err)
	}
	return raw, r.Explain(op, err)
}

// Fetch implements content.Fetcher. The reader of a blob continues after a broken connection.
func (r *Repository) Fetch(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
	if !model.IsManifest(desc.MediaType) {
		return r.OpenRange(ctx, desc, 0, desc.Size)
	}
	raw, err := r.ReadManifest(ctx, desc)
	if err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(raw)), nil
}

// Push implements content.Pusher.
func (r *Repository) Push(ctx context.Context, desc ocispec.Descriptor, content io.Reader) error {
	if !model.IsManifest(desc.MediaType) {
		return r.pushBlob(ctx, desc, content)
	}
	return r.Explain("write "+desc.Digest.String(), r.Repository.Push(ctx, desc, content))
}

// PushReference pushes a manifest with a tag.
func (r *Repository) PushReference(ctx context.Context, desc ocispec.Descriptor, content io.Reader, reference string) error {
	return r.Explain("write "+reference, r.Repository.PushReference(ctx, desc, content, reference))
}

// Tag implements content.Tagger.
func (r *Repository) Tag(ctx context.Context, desc ocispec.Descriptor, reference string) error {
	return r.Explain("tag "+reference, r.Repository.Tag(ctx, desc, reference))
}

// Extension reads up to limit bytes from an extension of the registry. path is _<extension>/..., below the repository
// (distribution-spec, "Extensions").
func (r *Repository) Extension(ctx context.Context, path string, query url.Values, limit int64) ([]byte, error) {
	resp, err := r.Request(ctx, http.MethodGet, path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, r.Explain("read "+path, err)
	}
	defer resp.Body.Close()
	return r.readAll("read "+path, resp.Body, limit)
}
