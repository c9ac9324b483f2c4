package transfer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/peer/swarm"
)

// transfer fetches one layer into the store, and then serves it to other peers until its last user has closed it.
//
// A layer is called "ready" once every piece is verified. It is called "checked" once its headers are verified, and its
// sha256 if that was requested by then. A model needs only ready layers, because the pieces root in its manifest
// guarantees their bytes. containerd asks for a blob by its sha256, so it gets the last byte only when that is verified.
type transfer struct {
	manager *Manager
	key     store.Key
	size    int64
	layer   *model.Layer // nil for a raw blob
	blob    *store.Blob
	cancel  context.CancelFunc // ends run
	ended   chan struct{}      // closed when run has returned

	failover ranges.Failover // for reads without a swarm
	checked  chan struct{}   // closed when the layer is checked
	damages  atomic.Int32    // see Layer.Damages
	verifies chan verification

	users  []*Layer // guarded by Manager.mu, the oldest one first
	shared bool     // see Layer.WasShared; guarded by Manager.mu

	mu       sync.Mutex
	ready    chan struct{} // closed when the layer is ready; replaced when damage is found
	err      error         // why the layer cannot be fetched
	obstacle error         // why no bytes arrive at the moment, apart from what the sessions report
	joined   []*joinedSwarm
	past     swarm.Stats // of swarms that the node has left, and of reads without a swarm
}

func newTransfer(m *Manager, spec store.Spec, blob *store.Blob, cancel context.CancelFunc) *transfer {
	return &transfer{
		manager: m, key: spec.Key(), size: spec.Size, layer: spec.Layer, blob: blob, cancel: cancel,
		ended: make(chan struct{}), ready: make(chan struct{}), checked: make(chan struct{}), verifies: make(chan verification),
	}
}

// run fetches the layer and serves it until ctx ends, or until the layer cannot be fetched. r has started the transfer.
func (t *transfer) run(ctx context.Context, r Request) {
	fetch := t.fetchPieces
	if t.key.Root.IsZero() {
		fetch = (&rawFetch{transfer: t, tryAlone: r.Streamed, isOfDraft: draft.Is(r.Reference)}).fetchSegments
	}
	err := t.adoptFiles(ctx)
	for err == nil && ctx.Err() == nil {
		err = t.fetchInTurn(ctx, fetch) // nil means that pieces have to be fetched again
	}
	if err != nil && ctx.Err() == nil {
		t.fail(err)
	}
}

// fetchPieces takes part in the swarm of a layer with a pieces root. It returns nil when ctx ends, or when pieces have
// to be fetched again.
func (t *transfer) fetchPieces(ctx context.Context) error {
	joined, err := t.joinSwarm(ctx, swarm.Torrent{
		Digest: t.key.Digest, Size: t.size, Root: t.key.Root, Pieces: t.blob.PieceHashes(),
	}, t.blob, 0)
	if err != nil {
		return err
	}
	return errors.Join(t.keepComplete(ctx, joined.session.Done(), joined.ended), joined.leave())
}

// keepComplete checks the layer when `complete` is closed, and again when its sha256 is requested later. It also answers
// verifications. It returns nil when ctx ends, when the session has ended, or when pieces have to be fetched again.
func (t *transfer) keepComplete(ctx context.Context, complete, sessionEnded <-chan struct{}) error {
	checkDue := complete
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-sessionEnded:
			return nil // joinedSwarm.leave returns why
		case <-t.blob.Failed():
			return t.blob.Err()
		case <-checkDue:
			withDigest := t.isDigestRequested()
			checkDue = t.blob.DigestRequested()
			if withDigest {
				checkDue = nil
			}
			err := t.check(ctx, withDigest)
			if errors.Is(err, store.ErrIncomplete) {
				t.manager.log.Warn("pieces changed on the disk, and are fetched again", "digest", t.key.Digest)
				t.markDamaged()
				return nil
			}
			if err != nil {
				return err
			}
		case v := <-t.verifies:
			if !t.verifyPieces(ctx, v) {
				return nil
			}
		}
	}
}

// check verifies the headers of the layer, and its sha256 if withDigest is true. It then marks the layer as checked. A
// layer with a pieces root becomes ready before that, a raw blob only afterwards. The sha256 takes a second for each GiB.
func (t *transfer) check(ctx context.Context, withDigest bool) error {
	if !t.key.Root.IsZero() {
		t.markReady()
	}
	verify := t.blob.VerifyHeaders
	if withDigest {
		verify = t.blob.VerifyDigest
	}
	if err := verify(ctx); err != nil {
		return err
	}
	t.markReady()
	if !t.isChecked() {
		close(t.checked)
	}
	return nil
}

func (t *transfer) markReady() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !isClosed(t.ready) {
		close(t.ready)
	}
}

// markDamaged notes that the layer is not ready any more, and tells its users.
func (t *transfer) markDamaged() {
	t.damages.Add(1)
	t.mu.Lock()
	if isClosed(t.ready) {
		t.ready = make(chan struct{})
	}
	t.mu.Unlock()
	t.manager.notifyChanged()
}

// readiness returns a channel that is closed when the layer is ready.
func (t *transfer) readiness() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ready
}

func (t *transfer) isReady() bool   { return isClosed(t.readiness()) }
func (t *transfer) isChecked() bool { return isClosed(t.checked) }

func (t *transfer) isDigestRequested() bool { return isClosed(t.blob.DigestRequested()) }

// isCheckPending reports whether the layer is ready, and a check of it has yet to end.
func (t *transfer) isCheckPending() bool {
	if !t.isReady() || t.failure() != nil {
		return false
	}
	awaitsDigest := t.isDigestRequested() && !t.blob.Verified()
	return awaitsDigest || !t.isChecked()
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// fail notes that the layer cannot be fetched, and tells its users.
func (t *transfer) fail(err error) {
	t.mu.Lock()
	t.err = err
	t.mu.Unlock()
	t.manager.notifyChanged()
	t.manager.log.Error("a layer cannot be fetched", "digest", t.key.Digest, "error", err)
}

func (t *transfer) failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

// endError returns the error for users that still wait when the transfer has ended.
func (t *transfer) endError() error {
	if err := t.failure(); err != nil {
		return err
	}
	return ErrClosed
}

func (t *transfer) setObstacle(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.obstacle = err
}

// trouble implements Layer.Trouble.
func (t *transfer) trouble() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err != nil {
		return t.err
	}
	for _, j := range t.joined {
		if err := j.session.Trouble(); err != nil {
			return err
		}
	}
	return t.obstacle
}

func (t *transfer) stats() swarm.Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.past
	for _, j := range t.joined {
		sum = add(sum, j.session.Stats())
	}
	return sum
}
