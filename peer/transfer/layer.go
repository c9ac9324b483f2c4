package transfer

import (
	"context"
	"slices"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/swarm"
)

// Layer is a layer as one of its users sees it. Its methods may be called from many goroutines.
type Layer struct {
	transfer *transfer
	repos    Repositories
	awaited  func() bool // see Request; guarded by Manager.mu
	held     func() bool // the same
	before   swarm.Stats // the transfer's stats when this user opened the layer
}

// addUser adds a user, who reads the layer from repos. Manager.mu is held.
func (t *transfer) addUser(repos Repositories) *Layer {
	layer := &Layer{transfer: t, repos: repos, before: t.stats()}
	t.shared = t.shared || len(t.users) > 0
	t.users = append(t.users, layer)
	return layer
}

// Close ends the use of the layer, and closes its repositories. The last Close ends the transfer, and returns when the
// node has left the layer's swarms. The store keeps what it has of the layer.
func (l *Layer) Close() {
	defer l.repos.Close()
	t, m := l.transfer, l.transfer.manager
	m.mu.Lock()
	t.users = slices.DeleteFunc(t.users, func(other *Layer) bool { return other == l })
	if len(t.users) > 0 {
		m.mu.Unlock()
		return
	}
	if m.transfers[t.key] == t {
		delete(m.transfers, t.key)
		defer m.markChanging(t.key)()
	}
	m.mu.Unlock()
	t.cancel()
	<-t.ended
	if err := t.blob.Close(); err != nil {
		m.log.Error("cannot close a blob", "digest", t.key.Digest, "error", err)
	}
	m.mu.Lock()
	delete(m.open, t)
	m.past = add(m.past, t.stats())
	m.mu.Unlock()
}

// repositories returns the repositories of all users, those of the oldest user first.
func (t *transfer) repositories() (all Repositories) {
	t.manager.mu.Lock()
	defer t.manager.mu.Unlock()
	for _, layer := range t.users {
		all = append(all, layer.repos...)
	}
	return all
}

// isAwaited reports whether a Pod waits for the layer.
func (t *transfer) isAwaited() bool {
	var checks []func() bool
	t.manager.mu.Lock()
	for _, layer := range t.users {
		checks = append(checks, layer.awaited)
	}
	t.manager.mu.Unlock()
	return slices.ContainsFunc(checks, func(awaited func() bool) bool { return awaited != nil && awaited() })
}

// Blob is the layer in the store. The user does not close it.
func (l *Layer) Blob() *store.Blob { return l.transfer.blob }

// Stats counts the bytes that the transfer has moved since this user opened the layer.
func (l *Layer) Stats() swarm.Stats { return subtract(l.transfer.stats(), l.before) }

// CountSince makes Stats count from when an earlier user opened the layer. It has no effect if that
// is another layer. Call it before other goroutines use l.
func (l *Layer) CountSince(earlier *Layer) {
	if earlier.transfer == l.transfer {
		l.before = earlier.before
	}
}

// Wait returns when every piece of the layer is in the store and verified. For a raw blob, it also waits until the
// sha256 is verified.
func (l *Layer) Wait(ctx context.Context) error {
	t := l.transfer
	select {
	case <-t.readiness():
		return nil
	case <-t.ended:
		return t.endError()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// WaitAt returns when the piece at off is in the store. If off is at or past the end of the layer, it returns when the
// sha256 of the whole layer is verified.
func (l *Layer) WaitAt(ctx context.Context, off int64) error {
	t := l.transfer
	if off >= t.size {
		t.blob.RequestDigest()
	}
	piece := int(off / t.blob.PieceLength())
	for {
		news := t.blob.Changed()
		if off < t.size && t.blob.Have(piece) || t.blob.Verified() {
			return nil
		}
		select {
		case <-news:
		case <-t.ended:
			return t.endError()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// hurryDigest starts the sha256 for a user who knows the layer only by that. If the layer is complete, the sha256
// does not wait for the node's other downloads, which may take hours.
func (l *Layer) hurryDigest() {
	blob := l.Blob()
	if blob.Complete() {
		blob.PostponeDigest(func() bool { return false })
	}
	blob.RequestDigest()
}

// Damages returns how many times the layer was found damaged. A user may have read the wrong bytes.
func (l *Layer) Damages() int { return int(l.transfer.damages.Load()) }

// Err returns why the layer cannot be fetched. nil means that the transfer goes on, or that the layer is complete.
func (l *Layer) Err() error { return l.transfer.failure() }

// Trouble returns why no bytes arrive at the moment. The transfer tries again.
func (l *Layer) Trouble() error { return l.transfer.trouble() }

// WasShared reports whether the layer has had several users. If so, its bytes may come from the repositories of any of
// them.
func (l *Layer) WasShared() bool {
	m := l.transfer.manager
	m.mu.Lock()
	defer m.mu.Unlock()
	return l.transfer.shared
}
