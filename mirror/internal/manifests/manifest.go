package manifests

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Manifest is a manifest or an index whose digest was checked.
type Manifest = pullapi.Manifest

// Manifest returns the manifest with this tag or sha256 digest. The mirror resolves a tag upstream at most once per
// Config.TagTTL. While upstream is down or does not answer, the last known manifest is returned. The error may be
// ErrUnknownUpstream, ErrWrongBytes, ErrStopped or an *UpstreamError.
func (c *Cache) Manifest(ctx context.Context, repo upstreams.Repository, reference string) (Manifest, error) {
	manifest, _, err := c.ManifestSince(ctx, repo, reference, time.Time{})
	return manifest, err
}

// ManifestSince is Manifest, but resolves a tag with a request that has begun at `since` or later, unless that is zero.
// isStale means that upstream is down, and that the manifest is the last known one.
func (c *Cache) ManifestSince(
	ctx context.Context, repo upstreams.Repository, reference string, since time.Time,
) (manifest Manifest, isStale bool, err error) {
	if _, err := c.cfg.Upstreams.Find(repo.Upstream); err != nil {
		return Manifest{}, false, err
	}
	if d := digest.Digest(reference); digests.IsSHA256(d) {
		manifest, err = c.manifestByDigest(ctx, repo, d)
		return manifest, false, err
	}
	if _, ok := sigformat.SubjectOf(reference); ok {
		manifest, err = c.signatureTag(ctx, repo, reference)
		return manifest, false, err
	}
	return c.manifestByTag(ctx, repo, reference, since)
}

func (c *Cache) manifestByDigest(ctx context.Context, repo upstreams.Repository, d digest.Digest) (Manifest, error) {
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
			_, err = up.Quick.ChangedManifest(ctx, repo, d.String(), d)
			return err
		})
		if err != nil {
			return Manifest{}, err
		}
		return manifest, nil
	case err == nil:
		// Pods have no notes. Those that wait for another signature must not all ask upstream for the present ones.
		if _, _, fresh := c.readable.Get(key, time.Now()); fresh && contentOrNone(manifest, nil).Subject.Digest != "" {
			return manifest, nil
		}
	}
	// The mirror may have the manifest from another repository, or from another account. That gives this account no
	// right to read it. Upstream has to send it, because a registry could claim to have any manifest.
	return c.askManifest(ctx, repo, d.String(), func(ctx context.Context) (Manifest, error) {
		return c.fetchManifest(ctx, repo, d.String(), Manifest{})
	})
}

// ListedManifest returns a manifest that an index of the same repository lists. Upstream has just given that index to
// this account. So upstream is not asked again about a listed manifest that the account has read before.
func (c *Cache) ListedManifest(ctx context.Context, repo upstreams.Repository, d digest.Digest) (Manifest, error) {
	if manifest, err := c.store.readManifest(d); err == nil && c.store.WasReadable(manifestKey(repo, d), int64(len(manifest.Content))) {
		return manifest, nil
	}
	return c.manifestByDigest(ctx, repo, d)
}

// manifestKey is the key under which the mirror remembers that an account has read a manifest. It differs from the
// key of a blob with the same digest: a repository that only claims to have such a blob must not give access to a
// manifest that another repository sent.
func manifestKey(repo upstreams.Repository, d digest.Digest) upstreams.ObjectKey {
	return upstreams.ObjectKey{Repo: repo, What: "manifest " + d.String()}
}

// askManifest calls ask, which requests a manifest from upstream. Concurrent callers share one request. If upstream
// has just failed, it returns that error without a request.
func (c *Cache) askManifest(ctx context.Context, repo upstreams.Repository, reference string, ask func(context.Context) (Manifest, error)) (Manifest, error) {
	if err := c.cfg.Failures.Recent(requestKey(repo, reference), time.Now()); err != nil {
		return Manifest{}, err
	}
	answer, err := c.shareRequest(ctx, repo, reference, ask)
	return answer.manifest, err
}

func requestKey(repo upstreams.Repository, reference string) upstreams.ObjectKey {
	return upstreams.ObjectKey{Repo: repo, What: "manifest " + reference}
}

// answer is the result of a request. asked is zero if the caller has left before its end.
type answer struct {
	manifest Manifest
	asked    time.Time
}

// shareRequest calls ask, or joins a call that is running.
func (c *Cache) shareRequest(
	ctx context.Context, repo upstreams.Repository, reference string, ask func(context.Context) (Manifest, error),
) (answer, error) {
	key := requestKey(repo, reference)
	value, err := c.cfg.Runner.Share(ctx, "manifest "+repo.String()+" "+reference, func(ctx context.Context) (any, error) {
		asked := time.Now()
		manifest, err := ask(ctx)
		if upstreams.Refused(err) {
			c.ForgetReadable(key)
		}
		result := "ok"
		if err == nil {
			c.cfg.Failures.Clear(key)
		} else {
			err = c.cfg.Failures.Add(key, err, time.Now())
			result = "refused"
			if e, ok := errors.AsType[*upstreams.UpstreamError](err); ok && e.Down() {
				result = "down"
			}
		}
		c.cfg.Requests.WithLabelValues(result).Inc()
		return answer{manifest, asked}, err
	})
	got, _ := value.(answer)
	return got, err
}

// fetchManifest reads a manifest from upstream and saves it. last is what reference named before, and may be empty. If
// that has not changed, it is not read again.
func (c *Cache) fetchManifest(ctx context.Context, repo upstreams.Repository, reference string, last Manifest) (Manifest, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return Manifest{}, err
	}
	changed, err := up.Quick.ChangedManifest(ctx, repo, reference, last.Digest)
	if err != nil {
		return Manifest{}, err
	}
	manifest := last
	if changed != nil {
		manifest = *changed
		c.store.saveManifest(manifest)
	}
	c.NoteReadable(manifestKey(repo, manifest.Digest), int64(len(manifest.Content)))
	return manifest, nil
}
