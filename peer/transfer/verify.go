package transfer

import (
	"context"
	"errors"

	"github.com/shoal-project/shoal/peer/store"
)

// verifyPieces hashes the whole layer again, and answers with the wrong pieces. It reports whether the layer is still
// complete.
func (t *transfer) verifyPieces(ctx context.Context, answer chan<- []int) bool {
	wrong, err := t.blob.VerifyPieces(ctx)
	answer <- wrong
	switch {
	case ctx.Err() != nil:
	case len(wrong) > 0 || !t.blob.Complete():
		// Wrong pieces are fetched again whatever err is. On a full disk, for example, the state file cannot be written, but
		// the pieces can: they replace the wrong bytes in place.
		t.manager.log.Error("pieces on the disk are wrong, and are fetched again", "digest", t.key.Digest, "pieces", len(wrong), "error", err)
		t.markDamaged()
		return false
	case err != nil:
		t.manager.log.Warn("cannot verify a layer on the disk", "digest", t.key.Digest, "error", err)
	}
	return true
}

// verify asks run to hash the whole layer again, and reports whether it is right. If it is not, the wrong pieces are
// being fetched again.
func (t *transfer) verify(ctx context.Context) (bool, error) {
	answer := make(chan []int, 1)
	select {
	case t.verifies <- answer:
		return len(<-answer) == 0, nil
	case <-t.ended:
		return false, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// VerifyAll hashes everything in the store again, one layer after another. Wrong pieces are fetched again: at once if
// the layer has a transfer, or else when a model needs it next.
func (m *Manager) VerifyAll(ctx context.Context) error {
	if err := m.verifyTransfers(ctx); err != nil {
		return err
	}
	for _, blob := range m.cfg.Store.Blobs() {
		if err := m.verifyUnused(ctx, blob.Key); err != nil {
			return err
		}
	}
	return nil
}

// verifyTransfers hashes the layers of all transfers that are complete.
func (m *Manager) verifyTransfers(ctx context.Context) error {
	m.mu.Lock()
	var ready []*transfer
	for _, t := range m.transfers {
		if t.isReady() {
			ready = append(ready, t)
		}
	}
	m.mu.Unlock()
	for _, t := range ready {
		if _, err := t.verify(ctx); err != nil {
			return err
		}
	}
	return nil
}

// verifyUnused hashes a layer that has no transfer. Without this check, a byte that changed on the disk would end up in
// the next model that contains this layer.
func (m *Manager) verifyUnused(ctx context.Context, key store.Key) error {
	if m.transferOf(key) != nil {
		return nil
	}
	blob, err := m.cfg.Store.OpenBlob(ctx, key)
	if errors.Is(err, store.ErrNotFound) {
		return nil // removed meanwhile
	}
	if err != nil {
		return m.verifyFailed(ctx, key, err)
	}
	wrong, err := blob.VerifyPieces(ctx)
	if len(wrong) > 0 {
		m.log.Warn("pieces of an unused layer are wrong on the disk, and are fetched again when a model needs them", "digest", key.Digest, "pieces", len(wrong))
		// A transfer that started meanwhile has to notice that pieces are missing.
		if t := m.transferOf(key); t != nil && t.isReady() {
			_, verifyErr := t.verify(ctx)
			err = errors.Join(err, verifyErr)
		}
	}
	return m.verifyFailed(ctx, key, errors.Join(err, blob.Close()))
}

// verifyFailed logs why a layer could not be verified. It returns ctx.Err(), not err.
func (m *Manager) verifyFailed(ctx context.Context, key store.Key, err error) error {
	if err != nil && ctx.Err() == nil {
		m.log.Warn("cannot verify a layer on the disk", "digest", key.Digest, "error", err)
	}
	return ctx.Err()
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
		return t.verify(ctx)
	}
	return r.Verify(ctx)
}
