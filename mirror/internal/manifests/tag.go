package manifests

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/mirror/upstreams"
)

// manifestByTag is ManifestSince for a tag.
func (c *Cache) manifestByTag(
	ctx context.Context, repo upstreams.Repository, tag string, since time.Time,
) (_ Manifest, isStale bool, _ error) {
	known, err := c.store.ReadTag(repo, tag)
	if err == nil && c.isFresh(known, since) {
		if manifest, err := c.store.readManifest(known.Digest); err == nil {
			return manifest, false, nil
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Manifest{}, false, err
	}
	manifest, err := c.askForTag(ctx, repo, tag, known.Digest, since)
	refusal, isUpstream := errors.AsType[*upstreams.UpstreamError](err)
	switch {
	case known.Digest == "", !isUpstream && !errors.Is(err, upstreams.ErrSlow):
		return manifest, false, err
	case !isUpstream: // upstream has not answered yet
	case upstreams.Refused(err):
		return Manifest{}, false, errors.Join(err, c.store.deleteTag(repo, tag))
	case !refusal.Down() || errors.Is(err, upstreams.ErrWrongBytes):
		return Manifest{}, false, err
	}
	last, lastErr := c.store.readManifest(known.Digest)
	if lastErr != nil {
		return Manifest{}, false, err
	}
	c.cfg.StaleTags.Inc()
	c.cfg.Logger.WarnContext(ctx, "upstream is down: the last known manifest is used", slog.String("upstream", repo.Upstream),
		slog.String("repository", repo.Name), slog.String("tag", tag), slog.String("digest", last.Digest.String()), slog.Any("error", err))
	return last, true, nil
}

// isFresh reports whether a tag needs no request. Its time lies in the future after the clock was set back.
func (c *Cache) isFresh(known KnownTag, since time.Time) bool {
	age := time.Since(known.Checked)
	if since.IsZero() {
		return age >= 0 && age < c.cfg.TagTTL
	}
	return age >= 0 && !known.Checked.Before(since)
}

// askForTag returns the answer to a request that has begun at `since` or later. A running request may
// have read the tag before a push. All callers that arrive during it share the next one.
func (c *Cache) askForTag(
	ctx context.Context, repo upstreams.Repository, tag string, known digest.Digest, since time.Time,
) (Manifest, error) {
	// An outage may have ended, so a caller that needs a new answer does not wait for the pause after it.
	if err := c.cfg.Failures.Recent(requestKey(repo, tag), time.Now()); err != nil {
		limitsRate := upstreams.HasStatus(err, http.StatusTooManyRequests)
		if asksAgain := !since.IsZero() && isOutage(err) && !limitsRate; !asksAgain {
			return Manifest{}, err
		}
	}
	for {
		got, err := c.shareRequest(ctx, repo, tag, func(ctx context.Context) (Manifest, error) {
			return c.refreshTag(ctx, repo, tag, known)
		})
		if got.asked.IsZero() || !got.asked.Before(since) {
			return got.manifest, err
		}
	}
}

// refreshTag asks upstream which manifest a tag points to now. known is its last known digest, or "".
func (c *Cache) refreshTag(ctx context.Context, repo upstreams.Repository, tag string, known digest.Digest) (Manifest, error) {
	asked := time.Now()
	var last Manifest
	if known != "" {
		if saved, err := c.store.readManifest(known); err == nil { // otherwise it is fetched again
			last = saved
		}
	}
	manifest, err := c.fetchManifest(ctx, repo, tag, last)
	if err != nil {
		return Manifest{}, err
	}
	return manifest, c.store.SaveTag(KnownTag{Repository: repo, Tag: tag, Digest: manifest.Digest, Checked: asked})
}
