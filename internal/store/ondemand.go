package store

import (
	"context"
	"errors"
	"fmt"
	"hash"

	"github.com/opencontainers/go-digest"
)

// This file is about layers whose sha256 nobody has needed yet. See Config.DigestsOnDemand, and ADR 51.

// RequestDigest makes the store compute the sha256 of the blob in the background, for as long as the blob is open. It
// does not wait, and takes no lock. VerifyDigest has the result.
func (b *Blob) RequestDigest() { b.requestOnce.Do(func() { close(b.digestRequested) }) }

// DigestRequested returns a channel that is closed when the blob's owner should call VerifyDigest: somebody needs the
// sha256, or Scrub has found it wrong. Without Config.DigestsOnDemand, and for a raw blob, it is always closed.
func (b *Blob) DigestRequested() <-chan struct{} { return b.digestRequested }

// VerifyHeaders is VerifyDigest without computing the sha256. It returns a *CorruptError only if the sha256 is already
// known to be wrong.
func (b *Blob) VerifyHeaders(ctx context.Context) error {
	if err := b.checkUsable(ctx); err != nil {
		return err
	}
	b.syncSoon()
	return nil
}

// FindLayer describes a complete layer with this digest and size, whatever its pieces root is. Its sha256 may be
// unknown, so the caller must verify that. The error is ErrNotFound if there is none that could be right.
func (s *Store) FindLayer(ctx context.Context, d digest.Digest, size int64) (Spec, error) {
	for _, info := range s.Blobs() {
		isCompleteLayer := info.Complete && info.Key.Layout != ""
		if !isCompleteLayer || info.Key.Digest != d || info.Size != size {
			continue
		}
		b, err := s.OpenBlob(ctx, info.Key)
		if errors.Is(err, ErrNotFound) {
			continue // it was removed meanwhile
		}
		if err != nil {
			return Spec{}, err
		}
		isUsable := b.checkUsable(ctx) == nil
		if err := b.Close(); err != nil || isUsable {
			return Spec{Digest: d, Size: size, Root: b.key.Root, Layer: b.layer, Scope: b.key.Scope}, err
		}
	}
	return Spec{}, fmt.Errorf("blob %s: %w", d, ErrNotFound)
}

// Contradicted reports whether the sha256 is known to be wrong although all pieces were right.
func (b *Blob) Contradicted() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.digestWrong
}

// recordDigest takes sha as the sha256 of the layer. Each byte in it has matched the hash of its piece, so a wrong sum
// proves that the manifest is wrong. The models with such a layer become unavailable, also those without an owner.
func (b *Blob) recordDigest(ctx context.Context, sha hash.Hash) error {
	state, err := saveHash(sha)
	if err != nil {
		return err
	}
	if err := b.hashLock.acquire(ctx); err != nil {
		return err
	}
	sum := sha.Sum(nil)
	right := digest.NewDigestFromBytes(digest.SHA256, sum) == b.key.Digest
	b.hash, b.hashedPart = sha, 0
	b.mu.Lock()
	b.hashed, b.hashState, b.changed = b.pieces, state, true
	b.verified, b.digestWrong = right, !right
	b.notifyChange()
	b.mu.Unlock()
	b.hashLock.release()
	if right {
		b.syncSoon()
		return nil
	}
	b.RequestDigest()
	err = b.store.makeModelsUnavailable(b.key, "a layer of a model does not have the sha256 that its manifest gives")
	return errors.Join(b.corruptError(sum), err, b.Sync())
}
