package fill

import (
	"context"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// askForBlob asks upstream for the size of a blob, and records whether the account may read it.
func (c *Cache) askForBlob(ctx context.Context, up *upstreams.Client, repo upstreams.Repository, blob store.Key) (upstreams.BlobInfo, error) {
	info, err := up.StatBlob(ctx, repo, blob.Digest)
	if size, complete := c.store.VerifiedSize(blob); err == nil && complete && info.Size != size {
		err = wrongSizeError(repo, blob.Digest, info.Size)
	}
	switch key := (upstreams.ObjectKey{Repo: repo, What: blob.Digest.String()}); {
	case err == nil:
		c.cfg.Manifests.NoteReadable(key, info.Size)
	case upstreams.Refused(err):
		c.cfg.Manifests.ForgetReadable(key)
	}
	return info, err
}

// confirmTime is how long a request waits until upstream has sent all of a blob.
const confirmTime = 20 * time.Second

// ConfirmBlob reports whether upstream certainly has a blob. Configured registries are trusted. A registry that appears
// only in a ModelReplica could belong to anybody. Such a registry could claim to have a private blob, and nodes would
// give their copies of the blob to that registry's users. So such a registry must have sent the whole blob once. If
// fetch is true, the mirror reads the blob now if necessary, and waits for it up to confirmTime.
func (c *Cache) ConfirmBlob(ctx context.Context, repo upstreams.Repository, d digest.Digest, fetch bool) (bool, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return false, err
	}
	if c.isConfirmed(up, repo.Upstream, d) {
		return true, nil
	}
	if !fetch {
		return false, nil
	}
	blob, err := c.Blob(ctx, repo, d)
	if err != nil {
		return false, err
	}
	defer blob.Close()
	wait, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	if err := blob.Wait(wait, blob.Size()); err != nil {
		if ctx.Err() == nil && wait.Err() != nil {
			return false, nil
		}
		return false, err
	}
	c.noteSent(ctx, repo.Upstream, d)
	return true, nil
}

// isConfirmed reports whether an upstream is trusted, or has sent the whole blob.
func (c *Cache) isConfirmed(up *upstreams.Client, name string, d digest.Digest) bool {
	return up.Trusted() || c.cfg.Notes.HasSentBlob(name, d)
}

// noteSent records that an upstream has sent a whole blob. If the disk is full or fails, the note stays in memory:
// without it, no node would make the model available.
func (c *Cache) noteSent(ctx context.Context, name string, d digest.Digest) {
	up, err := c.cfg.Upstreams.Find(name)
	if err != nil || up.Trusted() {
		return
	}
	if err := c.cfg.Notes.NoteSentBlob(name, d); err != nil {
		c.log.WarnContext(ctx, "cannot save that a registry has sent a blob; it has to send it again after a restart",
			slog.String("digest", d.String()), slog.Any("error", err))
	}
}
