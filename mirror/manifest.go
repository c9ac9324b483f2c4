package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"mime"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/digests"
	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/model"
)

// Manifest is a manifest or an index whose digest was checked.
type Manifest = pullapi.Manifest

// maxManifest is the length limit of manifests in bytes. Registries have to accept 4 MiB (distribution-spec).
const maxManifest = 4 << 20

// Manifest returns the manifest with this tag or sha256 digest. The mirror resolves a tag upstream at most once per
// Config.TagTTL. While upstream is down or does not answer, the last known manifest is returned. The error may be
// ErrUnknownUpstream, ErrWrongBytes, ErrStopped or an *UpstreamError.
func (m *Mirror) Manifest(ctx context.Context, repo Repository, reference string) (Manifest, error) {
	if _, err := m.upstreams.find(repo.Upstream); err != nil {
		return Manifest{}, err
	}
	if d := digest.Digest(reference); digests.IsSHA256(d) {
		return m.manifestByDigest(ctx, repo, d)
	}
	known, err := m.manifests.readTag(repo, reference)
	if err == nil && time.Since(known.Checked) < m.cfg.TagTTL {
		if manifest, err := m.manifests.readManifest(known.Digest); err == nil {
			return manifest, nil
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Manifest{}, err
	}
	manifest, err := m.askManifest(ctx, repo, reference, func(ctx context.Context) (Manifest, error) {
		return m.refreshTag(ctx, repo, reference, known.Digest)
	})
	refusal, isUpstream := errors.AsType[*UpstreamError](err)
	switch {
	case known.Digest == "", !isUpstream && !errors.Is(err, errSlow):
		return manifest, err
	case !isUpstream: // upstream has not answered yet
	case refused(err):
		return Manifest{}, errors.Join(err, m.manifests.deleteTag(repo, reference))
	case !refusal.down() || errors.Is(err, ErrWrongBytes):
		return Manifest{}, err
	}
	last, lastErr := m.manifests.readManifest(known.Digest)
	if lastErr != nil {
		return Manifest{}, err
	}
	m.metrics.staleTags.Inc()
	m.log.WarnContext(ctx, "upstream is down: the last known manifest is used", slog.String("upstream", repo.Upstream),
		slog.String("repository", repo.Name), slog.String("tag", reference), slog.String("digest", last.Digest.String()), slog.Any("error", err))
	return last, nil
}

func (m *Mirror) manifestByDigest(ctx context.Context, repo Repository, d digest.Digest) (Manifest, error) {
	key := manifestKey(repo, d)
	manifest, err := m.manifests.readManifest(d)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return Manifest{}, err
	case err == nil && m.manifests.wasReadable(key, int64(len(manifest.Content))):
		if _, _, fresh := m.readable.Get(key, time.Now()); fresh {
			return manifest, nil
		}
		err := m.recheckReadable(ctx, key, int64(len(manifest.Content)), func(ctx context.Context) error {
			up, err := m.upstreams.find(repo.Upstream)
			if err != nil {
				return err
			}
			resp, err := up.quick.request(ctx, repo, http.MethodHead, "manifests/"+d.String(), registry.AcceptManifests())
			if err == nil {
				resp.Body.Close()
			}
			return err
		})
		if err != nil {
			return Manifest{}, err
		}
		return manifest, nil
	}
	// The mirror may have the manifest from another repository, or from another account. That gives this account no
	// right to read it. Upstream has to send it, because a registry could claim to have any manifest.
	return m.askManifest(ctx, repo, d.String(), func(ctx context.Context) (Manifest, error) {
		return m.fetchManifest(ctx, repo, d.String())
	})
}

// listedManifest returns a manifest that an index of the same repository lists. Upstream has just given that index to
// this account. So upstream is not asked again about a listed manifest that the account has read before.
func (m *Mirror) listedManifest(ctx context.Context, repo Repository, d digest.Digest) (Manifest, error) {
	if manifest, err := m.manifests.readManifest(d); err == nil && m.manifests.wasReadable(manifestKey(repo, d), int64(len(manifest.Content))) {
		return manifest, nil
	}
	return m.manifestByDigest(ctx, repo, d)
}

// manifestKey is the key under which the mirror remembers that an account has read a manifest. It differs from the
// key of a blob with the same digest: a repository that only claims to have such a blob must not give access to a
// manifest that another repository sent.
func manifestKey(repo Repository, d digest.Digest) objectKey {
	return objectKey{repo, "manifest " + d.String()}
}

// askManifest calls ask, which requests a manifest from upstream. Concurrent callers share one request. If upstream
// has just failed, it returns that error without a request.
func (m *Mirror) askManifest(ctx context.Context, repo Repository, reference string, ask func(context.Context) (Manifest, error)) (Manifest, error) {
	key := objectKey{repo, "manifest " + reference}
	if err := m.failures.recent(key, time.Now()); err != nil {
		return Manifest{}, err
	}
	value, err := m.shareCall(ctx, "manifest "+repo.String()+" "+reference, func(ctx context.Context) (any, error) {
		manifest, err := ask(ctx)
		if refused(err) {
			m.forgetReadable(key)
		}
		result := "ok"
		if err == nil {
			m.failures.clear(key)
		} else {
			err = m.failures.add(key, err, time.Now())
			result = "refused"
			if e, ok := errors.AsType[*UpstreamError](err); ok && e.down() {
				result = "down"
			}
		}
		m.metrics.manifestRequests.WithLabelValues(result).Inc()
		return manifest, err
	})
	manifest, _ := value.(Manifest)
	return manifest, err
}

// refreshTag asks upstream which manifest a tag points to now. known is its last known digest, or "". If the tag has
// not moved, a HEAD request is enough. Registries count only GET requests as pulls.
func (m *Mirror) refreshTag(ctx context.Context, repo Repository, tag string, known digest.Digest) (Manifest, error) {
	manifest, err := m.unchangedManifest(ctx, repo, tag, known)
	if err != nil {
		return Manifest{}, err
	}
	if manifest.Digest == "" {
		if manifest, err = m.fetchManifest(ctx, repo, tag); err != nil {
			return Manifest{}, err
		}
	}
	if err := m.manifests.saveTag(knownTag{Repository: repo, Tag: tag, Digest: manifest.Digest, Checked: time.Now()}); err != nil {
		m.logNotSaved(ctx, repo, tag, err)
	}
	return manifest, nil
}

// logNotSaved logs that a manifest could not be written to disk. Clients get it all the same.
func (m *Mirror) logNotSaved(ctx context.Context, repo Repository, reference string, err error) {
	m.log.WarnContext(ctx, "cannot save a manifest, it will be read from upstream again", slog.String("upstream", repo.Upstream),
		slog.String("repository", repo.Name), slog.String("reference", reference), slog.Any("error", err))
}

// unchangedManifest returns the known manifest if the tag still points to it, or else an empty one.
func (m *Mirror) unchangedManifest(ctx context.Context, repo Repository, tag string, known digest.Digest) (Manifest, error) {
	if known == "" {
		return Manifest{}, nil
	}
	manifest, err := m.manifests.readManifest(known)
	if err != nil {
		return Manifest{}, nil //nolint:nilerr // the caller fetches it then
	}
	up, err := m.upstreams.find(repo.Upstream)
	if err != nil {
		return Manifest{}, err
	}
	resp, err := up.quick.request(ctx, repo, http.MethodHead, "manifests/"+tag, registry.AcceptManifests())
	if err != nil {
		return Manifest{}, err
	}
	defer resp.Body.Close()
	if resp.Header.Get("Docker-Content-Digest") != known.String() {
		return Manifest{}, nil
	}
	m.noteReadable(manifestKey(repo, known), int64(len(manifest.Content)))
	return manifest, nil
}

// fetchManifest reads a manifest from upstream, checks it and saves it.
func (m *Mirror) fetchManifest(ctx context.Context, repo Repository, reference string) (Manifest, error) {
	up, err := m.upstreams.find(repo.Upstream)
	if err != nil {
		return Manifest{}, err
	}
	resp, err := up.quick.request(ctx, repo, http.MethodGet, "manifests/"+reference, registry.AcceptManifests())
	if err != nil {
		return Manifest{}, err
	}
	defer resp.Body.Close()
	content, err := stream.ReadAll(resp.Body, maxManifest)
	if err != nil {
		return Manifest{}, upstreamError(repo, fmt.Errorf("manifest %s: %w", reference, err))
	}
	manifest := Manifest{MediaType: mediaType(resp.Header.Get("Content-Type"), content), Digest: digest.FromBytes(content), Content: content}
	want := digest.Digest(reference)
	if !digests.IsSHA256(want) { // for a tag, the digest in the header has to be right, if there is one
		want = digest.Digest(resp.Header.Get("Docker-Content-Digest"))
	}
	if digests.IsSHA256(want) && want != manifest.Digest {
		return Manifest{}, &UpstreamError{Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusBadGateway,
			Err: fmt.Errorf("%w: manifest %s came as %s", ErrWrongBytes, want, manifest.Digest)}
	}
	if !json.Valid(content) {
		return Manifest{}, upstreamError(repo, fmt.Errorf("manifest %s: upstream's answer is no JSON", reference))
	}
	if err := m.manifests.saveManifest(manifest); err != nil {
		m.logNotSaved(ctx, repo, reference, err)
		return manifest, nil
	}
	m.noteReadable(manifestKey(repo, manifest.Digest), int64(len(content)))
	return manifest, nil
}

// mediaType returns the media type in the answer's header. If that is a generic type, such as application/json, it
// returns the type in the manifest.
func mediaType(header string, content []byte) string {
	if t, _, err := mime.ParseMediaType(header); err == nil && t != "application/json" && t != "text/plain" && t != "application/octet-stream" {
		return t
	}
	var manifest struct {
		MediaType string `json:"mediaType"`
	}
	if json.Unmarshal(content, &manifest) == nil {
		if t, _, err := mime.ParseMediaType(manifest.MediaType); err == nil {
			return t
		}
	}
	return ocispec.MediaTypeImageManifest
}

// manifestContent is what a manifest or an index lists.
type manifestContent struct {
	Manifests []ocispec.Descriptor `json:"manifests"` // of an index
	Config    ocispec.Descriptor   `json:"config"`
	Layers    []ocispec.Descriptor `json:"layers"`
	// Annotations name the file table of a model image.
	Annotations map[string]string `json:"annotations"`
}

// fileTable returns the digest of the file table, or "" if the manifest names none.
func (c manifestContent) fileTable() digest.Digest {
	if d := digest.Digest(c.Annotations[model.AnnotationFileTable]); digests.Check(d) == nil {
		return d
	}
	return ""
}

func parseManifest(m Manifest) (c manifestContent, err error) {
	if err = json.Unmarshal(m.Content, &c); err != nil {
		err = fmt.Errorf("manifest %s: %w", m.Digest, err)
	}
	return c, err
}

// blobs returns the layers and the config.
func (c manifestContent) blobs() []ocispec.Descriptor {
	return slices.DeleteFunc(append(slices.Clone(c.Layers), c.Config), func(d ocispec.Descriptor) bool { return d.Digest == "" })
}
