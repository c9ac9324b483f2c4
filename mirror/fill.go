package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/peer/store"
)

// fill is an open blob with its transfer from upstream. If the blob was complete on disk, there is no transfer. All
// requests for the blob share the fill.
type fill struct {
	key    store.Key
	repo   Repository    // of the request that started the fill
	opened chan struct{} // closed when the blob is open, or cannot be opened
	users  int           // guarded by Mirror.mu; runFill is one of them
	// stop ends runFill. It is guarded by Mirror.mu, and nil before runFill begins.
	stop context.CancelCauseFunc

	mu       sync.Mutex
	blob     *store.Blob // set before opened is closed; nil if the blob cannot be opened
	plan     *plan       // nil if the blob was complete on disk
	complete bool        // all bytes are on disk and verified
	dropped  bool        // the blob will be removed
	err      error
	waiters  []*waiter // the longest waiting comes first
}

// waiter is a reader that waits for the byte at off.
type waiter struct {
	wantedRange
	wake chan struct{} // capacity 1
}

func (w *waiter) notify() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func newFill(key store.Key, repo Repository) *fill {
	return &fill{key: key, repo: repo, opened: make(chan struct{})}
}

// runFill runs a fill to its end, and tells its readers about the result.
func (m *Mirror) runFill(ctx context.Context, f *fill) {
	m.metrics.filling.Inc()
	defer m.metrics.filling.Dec()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	m.mu.Lock()
	f.stop = stop
	m.mu.Unlock()
	start := time.Now()
	err := m.fillBlob(ctx, f)
	if ctx.Err() != nil && err != nil {
		err = ErrStopped
		if errors.Is(context.Cause(ctx), errMadeRoom) {
			err = errMadeRoom
		}
	}
	err = m.noteFillEnd(ctx, f, err, time.Since(start))
	if err != nil {
		m.mu.Lock()
		if m.fills[f.key] == f {
			delete(m.fills, f.key)
		}
		m.mu.Unlock()
	}
	f.end(err)
	m.leaveFill(f)
}

// noteFillEnd records the result of a fill in notes, metrics and the log. It returns the error for the readers.
func (m *Mirror) noteFillEnd(ctx context.Context, f *fill, err error, took time.Duration) error {
	key := objectKey{f.repo, f.key.Digest.String()}
	log := m.log.With(slog.String("digest", f.key.Digest.String()), slog.Float64("seconds", took.Seconds()))
	if err == nil {
		m.failures.clear(key)
		if up, upErr := m.upstreams.find(f.repo.Upstream); upErr == nil && up.cfg.onlyFromReplicas {
			err = m.manifests.noteSentBlob(f.repo.Upstream, f.key.Digest)
		}
		m.metrics.fillsEnded.WithLabelValues("ok").Inc()
		log.InfoContext(ctx, "blob is complete", slog.Int64("bytes", f.blob.Size()))
		return err
	}
	err = m.failures.add(key, err, time.Now())
	if errors.Is(err, ErrWrongBytes) {
		m.metrics.fillsEnded.WithLabelValues("wrong_bytes").Inc()
		log.ErrorContext(ctx, "upstream sent a wrong blob, which is removed", slog.Any("error", err))
		return err
	}
	m.metrics.fillsEnded.WithLabelValues("error").Inc()
	log.WarnContext(ctx, "cannot read a blob from upstream", slog.Any("error", err))
	return err
}

// fillBlob opens the blob, reads what is missing from upstream, and verifies it.
func (m *Mirror) fillBlob(ctx context.Context, f *fill) error {
	blob, info, err := m.openOrCreateBlob(ctx, f)
	if err != nil {
		return err
	}
	if blob.Verified() {
		f.setBlob(blob, nil)
		return nil
	}
	m.metrics.fills.Inc()
	p := newPlan(blob.Size(), blob.PieceLength(), min(m.cfg.RangeSize, blob.Size()/256), blob.Have)
	resumed := p.missing < len(p.have)
	f.setBlob(blob, p)
	if !blob.Complete() {
		if err := m.fetchBlob(ctx, f, info); err != nil {
			return err
		}
	}
	if !resumed {
		return wrongBytesError(f.repo, blob.VerifyDigest(ctx))
	}
	// An earlier fill wrote a part of the blob. The file may have changed since then, so the whole blob is read back
	// from disk and verified.
	wrong, err := blob.VerifyPieces(ctx)
	if err == nil && len(wrong) > 0 {
		err = fmt.Errorf("blob %s: %w", f.key.Digest, errDamaged)
	}
	return err
}

// openOrCreateBlob opens the blob in the store. If it is not complete there, it asks upstream for the size, and
// creates the blob or resumes it.
func (m *Mirror) openOrCreateBlob(ctx context.Context, f *fill) (blob *store.Blob, info blobInfo, err error) {
	sizeOnDisk := int64(-1)
	blob, err = m.store.OpenBlob(ctx, f.key)
	switch {
	case errors.Is(err, store.ErrNotFound):
	case err != nil:
		return nil, info, err
	case blob.Complete():
		return blob, blobInfo{size: blob.Size()}, nil // it may not be verified yet
	default:
		sizeOnDisk = blob.Size()
		if err := blob.Close(); err != nil {
			return nil, info, err
		}
	}
	up, err := m.upstreams.find(f.repo.Upstream)
	if err != nil {
		return nil, info, err
	}
	info, err = m.askForBlob(ctx, up, f.repo, f.key)
	if err != nil {
		return nil, info, err
	}
	if sizeOnDisk >= 0 && sizeOnDisk != info.size { // upstream was wrong now or before
		if err := m.store.RemoveBlob(f.key); err != nil {
			return nil, info, err
		}
	}
	blob, err = m.createBlob(ctx, store.Spec{Digest: f.key.Digest, Size: info.size, Scope: f.key.Scope})
	return blob, info, err
}

// setBlob gives the open blob to the readers. p is nil if the blob is complete.
func (f *fill) setBlob(blob *store.Blob, p *plan) {
	f.mu.Lock()
	f.blob, f.plan, f.complete = blob, p, p == nil
	f.mu.Unlock()
	close(f.opened)
}

// openedBlob returns the blob, or why it cannot be opened. Call it after f.opened is closed.
func (f *fill) openedBlob() (*store.Blob, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.blob == nil {
		return nil, f.err
	}
	return f.blob, nil
}

// end tells all readers that the fill has ended, with or without an error.
func (f *fill) end(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.complete = err, err == nil
	f.dropped = errors.Is(err, ErrWrongBytes) || errors.Is(err, errDamaged) || errors.Is(err, errMadeRoom)
	if f.blob == nil {
		close(f.opened)
	}
	for _, w := range f.waiters {
		w.notify()
	}
}

// endIfComplete ends the fill with err if the blob is complete. For an incomplete blob, runFill does that.
func (f *fill) endIfComplete(err error) {
	f.mu.Lock()
	complete := f.complete
	f.mu.Unlock()
	if complete {
		f.end(err)
	}
}

// damage returns an error if the blob is known to be wrong, or has to be removed.
func (f *fill) damage() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dropped {
		return f.err
	}
	return nil
}

// has reports whether all bytes from off to end are on disk.
func (f *fill) has(off, end int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for off < end {
		to, err := f.writtenUntil(off, end, false)
		if err != nil || to <= off {
			return false
		}
		off = to
	}
	return true
}

// wait returns when the byte at off is on disk. It returns the end of the bytes that can be read from there, which is
// at most end. Readers of the whole blob get its last byte after the digest was verified.
func (f *fill) wait(ctx context.Context, off, end int64, whole bool) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var w *waiter
	for {
		to, err := f.writtenUntil(off, end, whole)
		if to > off || err != nil || off == end && f.complete {
			return to, err
		}
		if w == nil {
			w = &waiter{wantedRange: wantedRange{off, end}, wake: make(chan struct{}, 1)}
			f.waiters = append(f.waiters, w)
			defer func() { f.waiters = slices.DeleteFunc(f.waiters, func(other *waiter) bool { return other == w }) }()
		}
		f.mu.Unlock()
		select {
		case <-w.wake:
			err = nil
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		f.mu.Lock()
		if err != nil {
			return off, err
		}
	}
}

// writtenUntil returns how far a reader at off can read; f.mu is held.
func (f *fill) writtenUntil(off, end int64, whole bool) (int64, error) {
	switch {
	case f.complete:
		return end, nil
	case f.dropped:
		return off, f.err
	}
	if whole && end == f.plan.size {
		end-- // the last byte comes after the digest was verified
	}
	to := off
	if off < end {
		to = min(end, f.plan.writtenUntil(off, end))
	}
	if to == off {
		return off, f.err
	}
	return to, nil
}

// startRange returns the next range to fetch, or nil. See plan.startRange for length. If upstream cannot send ranges,
// inOrder is true, and the range is always the first missing one.
func (f *fill) startRange(inOrder bool, length int64) *span {
	f.mu.Lock()
	defer f.mu.Unlock()
	if inOrder {
		return f.plan.startRange(nil, length)
	}
	return f.plan.startRange(f.waiters, length)
}

// noteWritten records that n more bytes of a range are on disk. It wakes their readers, and marks complete pieces in
// the store.
func (f *fill) noteWritten(s *span, n int64) error {
	f.mu.Lock()
	from := s.at
	first, last := f.plan.advance(s, n)
	for _, w := range f.waiters {
		if w.off >= from && w.off < s.at {
			w.notify()
		}
	}
	f.mu.Unlock()
	for i := first; i < last; i++ {
		if err := f.blob.MarkPiece(i); err != nil {
			return err
		}
		f.mu.Lock()
		f.plan.setHave(i)
		f.mu.Unlock()
	}
	return nil
}

// hasFreePiece reports whether there is a range left to fetch.
func (f *fill) hasFreePiece() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.plan.hasFreePiece()
}

func (f *fill) endRange(s *span) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.plan.endRange(s)
}
