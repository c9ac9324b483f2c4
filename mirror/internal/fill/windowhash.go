package fill

import (
	"context"
	"crypto/sha256"
	"hash"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
)

const (
	// partialHashFor is how long the sha256 of the first part of a blob is remembered after its window has ended. The next
	// window continues with it, so a pause of the nodes or a failure of upstream does not cost a second copy.
	partialHashFor   = time.Hour
	maxPartialHashes = 1024
)

// partialHash is the sha256 of the first n bytes of a blob.
type partialHash struct {
	sum hash.Hash
	n   int64
}

func newPartialHash() *partialHash { return &partialHash{sum: sha256.New()} }

// runHash adds the bytes of the window to h as they arrive, whenever the plan asks for that. It returns the digest of the
// whole blob. It calls `added` after each step, and a step ends where a segment does.
func (w *window) runHash(ctx context.Context, h *partialHash, buf []byte, added func()) (digest.Digest, error) {
	segment := model.SegmentLength(w.plan.size)
	for {
		w.mu.Lock()
		p := w.plan
		p.hashed = h.n
		w.changedLocked()
		err := w.awaitLocked(ctx, func() bool { return p.hashing && (h.n < p.head || h.n == p.size) })
		n, done := p.head-h.n, h.n == p.size
		w.mu.Unlock()
		if err != nil {
			return "", err
		}
		if done {
			return digest.NewDigest(digest.SHA256, h.sum), nil
		}
		got, err := w.readBuffer(buf[:min(n, int64(len(buf)), segment-h.n%segment)], h.n)
		if err != nil {
			return "", err
		}
		h.sum.Write(buf[:got])
		h.n += int64(got)
		added()
	}
}

// setVerified records that the blob has passed the window with the right sha256.
func (w *window) setVerified() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.verified, w.plan.hashing = true, false
	w.changedLocked()
}

// awaitVerified returns when the whole blob has passed the window with the right sha256.
func (w *window) awaitVerified(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.awaitLocked(ctx, func() bool {
		if !w.verified && w.plan.finishHash() {
			w.changedLocked()
		}
		return w.verified
	})
}
