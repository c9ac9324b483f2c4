package manifests

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"mime"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/digests"
	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/mirror/internal/registries"
)

// Manifest is a manifest or an index whose digest was checked.
type Manifest = pullapi.Manifest

// MaxManifest is the length limit of manifests in bytes. Registries have to accept 4 MiB (distribution-spec).
const MaxManifest = 4 << 20

// Manifest returns the manifest with this tag or sha256 digest. The mirror resolves a tag upstream at most once per
// Config.TagTTL. While upstream is down or does not answer, the last known manifest is returned. The error may be
// ErrUnknownUpstream, ErrWrongBytes, ErrStopped or an *UpstreamError.
func (c *Cache) Manifest(ctx context.Context, repo registries.Repository, reference string) (Manifest, error) {
	if _, err := c.cfg.Upstreams.Find(repo.Upstream); err != nil {
		return Manifest{}, err
	}
	if d := digest.Digest(reference); digests.IsSHA256(d) {
		return c.manifestByDigest(ctx, repo, d)
	}
	known, err := c.store.ReadTag(repo, reference)
	if err == nil && time.Since(known.Checked) < c.cfg.TagTTL {
		if manifest, err := c.store.readManifest(known.Digest); err == nil {
			return manifest, nil
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Manifest{}, err
	}
	manifest, err := c.askManifest(ctx, repo, reference, func(ctx context.Context) (Manifest, error) {
		return c.refreshTag(ctx, repo, reference, known.Digest)
	})
	refusal, isUpstream := errors.AsType[*registries.UpstreamError](err)
	switch {
	case known.Digest == "", !isUpstream && !errors.Is(err, registries.ErrSlow):
		return manifest, err
	case !isUpstream: // upstream has not answered yet
	case registries.Refused(err):
		return Manifest{}, errors.Join(err, c.store.deleteTag(repo, reference))
	case !refusal.Down() || errors.Is(err, registries.ErrWrongBytes):
		return Manifest{}, err
	}
	last, lastErr := c.store.readManifest(known.Digest)
	if lastErr != nil {
		return Manifest{}, err
	}
	c.cfg.StaleTags.Inc()
	c.cfg.Logger.WarnContext(ctx, "upstream is down: the last known manifest is used", slog.String("upstream", repo.Upstream),
		slog.String("repository", repo.Name), slog.String("tag", reference), slog.String("digest", last.Digest.String()), slog.Any("error", err))
	return last, nil
}

func (c *Cache) manifestByDigest(ctx context.Context, repo registries.Repository, d digest.Digest) (Manifest, error) {
	key := manifestKey(repo, d)
	manifest, err := c.store.readManifest(d)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return Manifest{}, err
	case err == nil && c.store.WasReadable(key, int64(len(manifest.Content))):
		if _, _, fresh := c.readable.Get(key, time.Now()); fresh {
			return manifest, nil
		}
		err := c.RecheckReadable(ctx, key, int64(len(manifest.Content)), func(ctx context.Context) error {
			up, err := c.cfg.Upstreams.Find(repo.Upstream)
			if err != nil {
				return err
			}
			resp, err := up.Quick.Request(ctx, repo, http.MethodHead, "manifests/"+d.String(), registry.AcceptManifests())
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
	return c.askManifest(ctx, repo, d.String(), func(ctx context.Context) (Manifest, error) {
		return c.fetchManifest(ctx, repo, d.String())
	})
}

// ListedManifest returns a manifest that an index of the same repository lists. Upstream has just given that index to
// this account. So upstream is not asked again about a listed manifest that the account has read before.
func (c *Cache) ListedManifest(ctx context.Context, repo registries.Repository, d digest.Digest) (Manifest, error) {
	if manifest, err := c.store.readManifest(d); err == nil && c.store.WasReadable(manifestKey(repo, d), int64(len(manifest.Content))) {
		return manifest, nil
	}
	return c.manifestByDigest(ctx, repo, d)
}

// manifestKey is the key under which the mirror remembers that an account has read a manifest. It differs from the
// key of a blob with the same digest: a repository that only claims to have such a blob must not give access to a
// manifest that another repository sent.
func manifestKey(repo registries.Repository, d digest.Digest) registries.ObjectKey {
	return registries.ObjectKey{Repo: repo, What: "manifest " + d.String()}
}

// askManifest calls ask, which requests a manifest from upstream. Concurrent callers share one request. If upstream
// has just failed, it returns that error without a request.
func (c *Cache) askManifest(ctx context.Context, repo registries.Repository, reference string, ask func(context.Context) (Manifest, error)) (Manifest, error) {
	key := registries.ObjectKey{Repo: repo, What: "manifest " + reference}
	if err := c.cfg.Failures.Recent(key, time.Now()); err != nil {
		return Manifest{}, err
	}
	value, err := c.cfg.Runner.Share(ctx, "manifest "+repo.String()+" "+reference, func(ctx context.Context) (any, error) {
		manifest, err := ask(ctx)
		if registries.Refused(err) {
			c.ForgetReadable(key)
		}
		result := "ok"
		if err == nil {
			c.cfg.Failures.Clear(key)
		} else {
			err = c.cfg.Failures.Add(key, err, time.Now())
			result = "refused"
			if e, ok := errors.AsType[*registries.UpstreamError](err); ok && e.Down() {
				result = "down"
			}
		}
		c.cfg.Requests.WithLabelValues(result).Inc()
		return manifest, err
	})
	manifest, _ := value.(Manifest)
	return manifest, err
}

// refreshTag asks upstream which manifest a tag points to now. known is its last known digest, or "". If the tag has
// not moved, a HEAD request is enough. Registries count only GET requests as pulls.
func (c *Cache) refreshTag(ctx context.Context, repo registries.Repository, tag string, known digest.Digest) (Manifest, error) {
	manifest, err := c.unchangedManifest(ctx, repo, tag, known)
	if err != nil {
		return Manifest{}, err
	}
	if manifest.Digest == "" {
		if manifest, err = c.fetchManifest(ctx, repo, tag); err != nil {
			return Manifest{}, err
		}
	}
	if err := c.store.SaveTag(KnownTag{Repository: repo, Tag: tag, Digest: manifest.Digest, Checked: time.Now()}); err != nil {
		c.logNotSaved(ctx, repo, tag, err)
	}
	return manifest, nil
}

// logNotSaved logs that a manifest could not be written to disk. Clients get it all the same.
func (c *Cache) logNotSaved(ctx context.Context, repo registries.Repository, reference string, err error) {
	c.cfg.Logger.WarnContext(ctx, "cannot save a manifest, it will be read from upstream again", slog.String("upstream", repo.Upstream),
		slog.String("repository", repo.Name), slog.String("reference", reference), slog.Any("error", err))
}

// unchangedManifest returns the known manifest if the tag still points to it, or else an empty one.
func (c *Cache) unchangedManifest(ctx context.Context, repo registries.Repository, tag string, known digest.Digest) (Manifest, error) {
	if known == "" {
		return Manifest{}, nil
	}
	manifest, err := c.store.readManifest(known)
	if err != nil {
		return Manifest{}, nil //nolint:nilerr // the caller fetches it then
	}
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return Manifest{}, err
	}
	resp, err := up.Quick.Request(ctx, repo, http.MethodHead, "manifests/"+tag, registry.AcceptManifests())
	if err != nil {
		return Manifest{}, err
	}
	defer resp.Body.Close()
	if resp.Header.Get("Docker-Content-Digest") != known.String() {
		return Manifest{}, nil
	}
	c.NoteReadable(manifestKey(repo, known), int64(len(manifest.Content)))
	return manifest, nil
}

// fetchManifest reads a manifest from upstream, checks it and saves it.
func (c *Cache) fetchManifest(ctx context.Context, repo registries.Repository, reference string) (Manifest, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return Manifest{}, err
	}
	resp, err := up.Quick.Request(ctx, repo, http.MethodGet, "manifests/"+reference, registry.AcceptManifests())
	if err != nil {
		return Manifest{}, err
	}
	defer resp.Body.Close()
	content, err := stream.ReadAll(resp.Body, MaxManifest)
	if err != nil {
		return Manifest{}, registries.WrapError(repo, fmt.Errorf("manifest %s: %w", reference, err))
	}
	manifest := Manifest{MediaType: mediaType(resp.Header.Get("Content-Type"), content), Digest: digest.FromBytes(content), Content: content}
	want := digest.Digest(reference)
	if !digests.IsSHA256(want) { // for a tag, the digest in the header has to be right, if there is one
		want = digest.Digest(resp.Header.Get("Docker-Content-Digest"))
	}
	if digests.IsSHA256(want) && want != manifest.Digest {
		return Manifest{}, &registries.UpstreamError{Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusBadGateway,
			Err: fmt.Errorf("%w: manifest %s came as %s", registries.ErrWrongBytes, want, manifest.Digest)}
	}
	if !json.Valid(content) {
		return Manifest{}, registries.WrapError(repo, fmt.Errorf("manifest %s: upstream's answer is no JSON", reference))
	}
	if err := c.store.saveManifest(manifest); err != nil {
		c.logNotSaved(ctx, repo, reference, err)
		return manifest, nil
	}
	c.NoteReadable(manifestKey(repo, manifest.Digest), int64(len(content)))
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
