package fill

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const (
	// checkedFor is how long a copy that passed a check is exempt from further checks.
	checkedFor = time.Hour
	// maxUselessChecks is how many false alarms a node may cause within checkedFor. A false alarm is a check that finds
	// the copy intact. An honest node needs one. Since only one check runs at a time, hostile nodes cannot keep the disk
	// busy.
	maxUselessChecks = 4
)

// rechecks limits how often the mirror checks its copies because nodes report wrong bytes. A disk can silently corrupt
// a byte, and then no node could complete the blob. But a node may lie, or have a manifest that lies. So the mirror
// compares its copy with the blob's digest.
type rechecks struct {
	running chan struct{}                    // semaphore: one check at a time
	right   *recent.Map[store.Key, struct{}] // copies that passed a check

	mu     sync.Mutex                       // guards the counts in byNode
	byNode *recent.Map[certs.Identity, int] // checks that a node caused, except those that found damage
}

func newRechecks() *rechecks {
	return &rechecks{
		running: make(chan struct{}, 1),
		right:   recent.New[store.Key, struct{}](checkedFor, 1<<14), byNode: recent.New[certs.Identity, int](checkedFor, 1<<14),
	}
}

// count adds n to the checks that a node caused. It returns false if the node has used up its maxUselessChecks.
func (r *rechecks) count(node certs.Identity, n int, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, _, fresh := r.byNode.Get(node, now)
	if !fresh {
		before = 0
	}
	if n > 0 && before >= maxUselessChecks {
		return false
	}
	r.byNode.Put(node, max(0, before+n), now)
	return true
}

// RecheckBlob checks the mirror's copy of a blob after a node got wrong bytes. It drops a damaged copy, and the next
// request reads the blob from upstream again. It returns after the check, or at once if no check is necessary.
func (c *Cache) RecheckBlob(ctx context.Context, node certs.Identity, repo upstreams.Repository, d digest.Digest) error {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return err
	}
	key := up.BlobKey(d)
	c.distrustPassing(key)
	c.hurryDigest(key)
	if _, _, fresh := c.rechecks.right.Get(key, time.Now()); fresh {
		return nil
	}
	_, err = c.cfg.Runner.Share(ctx, "recheck "+node.String()+" "+key.String(), func(ctx context.Context) (any, error) {
		if !c.rechecks.count(node, 1, time.Now()) {
			return nil, nil //nolint:nilnil // there is only an error to return
		}
		select {
		case c.rechecks.running <- struct{}{}:
			defer func() { <-c.rechecks.running }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if _, _, fresh := c.rechecks.right.Get(key, time.Now()); fresh {
			return nil, nil //nolint:nilnil // another node caused a check in the meantime
		}
		right, err := c.checkCopy(ctx, repo, key)
		if right {
			c.rechecks.right.Put(key, struct{}{}, time.Now())
		} else {
			c.rechecks.count(node, -1, time.Now())
		}
		return nil, err
	})
	return err
}

// distrustPassing forgets what the mirror has of a blob that passes through. There is no whole copy to check.
func (c *Cache) distrustPassing(key store.Key) {
	c.mu.Lock()
	f := c.fills[key]
	c.mu.Unlock()
	if f != nil && f.openedWindow() != nil {
		f.window.distrust()
		c.forgetSegments(key)
	} else if c.isUnstored(key) || c.records.exists(recordFile{key, segmentRecords}) {
		c.forgetSegments(key)
	}
}

// checkCopy reads a blob from disk and compares its digest. It reports whether the blob is complete and intact, and
// drops a damaged one.
func (c *Cache) checkCopy(ctx context.Context, repo upstreams.Repository, key store.Key) (right bool, err error) {
	if _, complete := c.store.VerifiedSize(key); !complete {
		return false, nil // an incomplete blob is checked when it is complete
	}
	f, _, err := c.joinFill(repo, nil, key)
	if err != nil {
		return false, err
	}
	defer c.leaveFill(f)
	select {
	case <-f.opened:
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if !f.isOpen() {
		return false, f.err
	}
	if f.blob == nil || !f.blob.Verified() {
		return false, nil
	}
	wrong, err := f.blob.VerifyPieces(ctx)
	err = c.noteFailedRead(f, err)
	if len(wrong) > 0 {
		c.log.ErrorContext(ctx, "blob was damaged on the disk, and is read from upstream again", slog.String("digest", key.Digest.String()))
		c.dropDamaged(f)
	}
	return err == nil && len(wrong) == 0, err
}

// dropDamaged discards a damaged copy. Its readers get an error, and the next request starts a new fill.
func (c *Cache) dropDamaged(f *fill) {
	c.forgetSegments(f.key)
	c.mu.Lock()
	c.forgetFillLocked(f)
	c.mu.Unlock()
	f.end(ErrDamaged)
}

// ErrDamaged means that a blob is wrong, and that part of it was on disk before the fill began. That part may be
// the cause, so upstream can be asked again at once.
var ErrDamaged = errors.New("what an earlier fill left on the disk was damaged and is dropped; ask again")
