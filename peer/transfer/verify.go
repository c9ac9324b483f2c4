package transfer

import (
	"cmp"
	"context"
	"errors"

	"github.com/shoal-project/shoal/internal/store"
)

// verification asks the run method of a transfer to hash its layer.
type verification struct {
	onlyChanged bool  // see store.Blob.VerifyChanged
	wrong       []int // pieces that another verification has unmarked
	answer      chan verified
}

// verified is the answer to a verification.
type verified struct {
	right bool
	err   error // why the layer could not be hashed
}

// verifyPieces answers a verification. It reports whether the layer is still complete.
func (t *transfer) verifyPieces(ctx context.Context, v verification) bool {
	verify := t.blob.VerifyPieces
	if v.onlyChanged {
		verify = t.blob.VerifyChanged
	}
	wrong, err := verify(ctx)
	if !t.blob.Complete() {
		wrong = append(wrong, v.wrong...)
	}
	if ctx.Err() != nil || len(wrong) == 0 && (t.blob.Complete() || v.onlyChanged && !t.isReady()) {
		if err != nil && ctx.Err() == nil && !t.blob.ModifiedOnDisk() { // nothing speaks against the layer
			t.manager.log.Warn("cannot verify a layer on the disk", "digest", t.key.Digest, "error", err)
			err = nil
		}
		v.answer <- verified{len(wrong) == 0, err}
		return true
	}
	// Wrong pieces are fetched again whatever err is. On a full disk, for example, the state file cannot be written, but
	// the model has to be withdrawn.
	t.manager.log.Error("pieces on the disk are wrong, and are fetched again", "digest", t.key.Digest, "pieces", len(wrong), "error", err)
	t.markDamaged() // before the answer, so that the caller waits for the repair
	v.answer <- verified{}
	return false
}

// verify asks run to hash the layer again, and reports whether it is right. If it is not, the wrong pieces are being
// fetched again.
func (t *transfer) verify(ctx context.Context, onlyChanged bool, wrong ...int) (bool, error) {
	v := verification{onlyChanged, wrong, make(chan verified, 1)}
	select {
	case t.verifies <- v:
		answer := <-v.answer
		return answer.right, answer.err
	case <-t.ended:
		return false, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// VerifyChanged hashes the files of the layer that something other than the store has changed. If pieces are wrong, they
// are fetched again, and Damages has grown when it returns.
func (l *Layer) VerifyChanged(ctx context.Context) error {
	// A verification that is still running may have found wrong pieces already.
	if lostPieces := l.transfer.isReady() && !l.Blob().Complete(); !lostPieces && !l.Blob().ModifiedOnDisk() {
		return nil
	}
	_, err := l.transfer.verify(ctx, true)
	return cmp.Or(err, l.Err())
}

// VerifyLayer hashes a layer with store.Blob.Scrub. Wrong pieces are fetched again: at once if the layer has a transfer, or
// else when a model needs it next. A wrong sha256 ends the transfer with an error. VerifyLayer logs why a layer
// cannot be verified, and returns an error only if ctx has ended.
func (m *Manager) VerifyLayer(ctx context.Context, key store.Key) error {
	if err := m.verifyStored(ctx, key, false); err != nil && ctx.Err() == nil {
		m.log.Warn("cannot verify a layer on the disk", "digest", key.Digest, "error", err)
	}
	return ctx.Err()
}

// VerifyChanged is like Layer.VerifyChanged, for a layer that need not have a transfer.
func (m *Manager) VerifyChanged(ctx context.Context, key store.Key) error {
	return m.verifyStored(ctx, key, true)
}

// verifyStored hashes a layer of the store, unless it is being fetched.
func (m *Manager) verifyStored(ctx context.Context, key store.Key, onlyChanged bool) error {
	t := m.transferOf(key)
	if t != nil && !t.blob.Complete() {
		return nil
	}
	if t != nil && onlyChanged { // the full check stays out of the transfer, where a mount would wait for its pauses
		_, err := t.verify(ctx, true)
		return err
	}
	blob, err := m.cfg.Store.OpenBlob(ctx, key)
	if errors.Is(err, store.ErrNotFound) {
		return nil // removed meanwhile
	}
	if err != nil {
		return err
	}
	verify := blob.Scrub
	if onlyChanged {
		verify = blob.VerifyChanged
	}
	wrong, err := verify(ctx)
	if err == nil && t == nil && key.Root.IsZero() && blob.Complete() { // a raw blob that was touched while it was closed
		err = blob.VerifyDigest(ctx)
	}
	if len(wrong) > 0 {
		err = errors.Join(err, m.alertTransfer(ctx, key, wrong))
	}
	return errors.Join(err, blob.Close())
}

// alertTransfer makes the transfer of a layer notice that pieces are missing. It may have started during their verification.
func (m *Manager) alertTransfer(ctx context.Context, key store.Key, wrong []int) error {
	if err := m.lockUnchanging(ctx, key); err != nil {
		return err
	}
	t := m.transfers[key]
	m.mu.Unlock()
	if t == nil {
		m.log.Warn("pieces of an unused layer are wrong on the disk, and are fetched again when a model needs them", "digest", key.Digest, "pieces", len(wrong))
		return nil
	}
	_, err := t.verify(ctx, true, wrong...)
	return err
}

func (m *Manager) transferOf(key store.Key) *transfer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.transfers[key]
}

// Verify hashes the blob of r again, and reports whether it is right. If the blob has a transfer, wrong pieces are
// fetched again.
func (m *Manager) Verify(ctx context.Context, r *store.Reader) (bool, error) {
	if t := m.transferOf(r.Key()); t != nil {
		return t.verify(ctx, false)
	}
	return r.Verify(ctx)
}
