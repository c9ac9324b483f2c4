package fill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// fill is an open blob with its transfer from upstream. If the blob was complete on disk, there is no transfer. If
// the disk has no room for the blob, the fill has a window instead. All requests for the blob share the fill.
type fill struct {
	key      store.Key
	repo     upstreams.Repository // of the request that started the fill
	file     *File                // of that request, while runFill runs; nil for a registry
	opened   chan struct{}        // closed when the blob is open, or cannot be opened
	users    int                  // guarded by Cache.mu; runFill is one of them
	lastUsed time.Time            // when the last user left; guarded by Cache.mu
	// stop ends runFill. It is guarded by Cache.mu, and nil before runFill begins.
	stop context.CancelCauseFunc
	// readInParts means that a reader did not need the sha256, and digestAwaited that one does. See postpone.go.
	readInParts, digestAwaited atomic.Bool
	// received counts the bytes that upstream has sent.
	received atomic.Int64
	// wasAsked means that a node has asked whether it is alone with this file of a draft.
	wasAsked atomic.Bool

	mu sync.Mutex
	// size and one of blob and window are set before opened is closed, unless the blob cannot be opened.
	size      int64
	blob      *store.Blob
	window    *window
	plan      *plan   // of blob; nil if it was complete on disk
	delivered extents // of blob, since the last pause of deliveryPause
	complete  bool    // all bytes are on disk and verified
	dropped   bool    // the blob will be removed
	err       error
	waiters   []*waiter // the longest waiting comes first

	shared     chan struct{} // closed when nodes need swarms for the blob; see alone.go
	sharedOnce sync.Once
}

// waiter is a reader that waits for the byte at off.
type waiter struct {
	wantedRange
	wake chan struct{} // capacity 1
}

func (w *waiter) notify() { concurrent.Wake(w.wake) }

func newFill(key store.Key, repo upstreams.Repository) *fill {
	return &fill{key: key, repo: repo, opened: make(chan struct{}), shared: make(chan struct{}), lastUsed: time.Now()}
}

// runFill runs a fill to its end, and tells its readers about the result.
func (c *Cache) runFill(ctx context.Context, f *fill) {
	c.metrics.Filling.Inc()
	defer c.metrics.Filling.Dec()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	c.mu.Lock()
	f.stop = stop
	c.mu.Unlock()
	start := time.Now()
	err := c.fillBlob(ctx, f)
	switch cause := context.Cause(ctx); {
	case err == nil:
	case errors.Is(cause, ErrMadeRoom), errors.Is(cause, upstreams.ErrWrongBytes), errors.Is(cause, ErrDamaged):
		err = cause // see cancelFill
	case cachedisk.IsFailure(cause):
		err = cause
	case cause != nil:
		err = background.ErrStopped
	case isDiskFull(err):
		if f.isOpen() {
			c.fullness.noteFailedWrite(time.Now())
		}
		err = c.fullError()
	case f.isOpen():
		if err = c.health.Note(err); cachedisk.IsFailure(err) {
			c.avoidCopy(f)
		}
	}
	if err == nil && f.file != nil && f.plan != nil {
		c.rechecks.right.Put(f.key, struct{}{}, time.Now())
	}
	f.file.noteDamage(err)
	f.file = nil // it has the token of a caller
	err = c.noteFillEnd(ctx, f, err, time.Since(start))
	if err != nil {
		c.mu.Lock()
		c.forgetFillLocked(f)
		c.mu.Unlock()
	}
	if f.window == nil {
		f.end(err)
	} else if err := f.window.end(cmp.Or(err, ErrWindowUnused)); err != nil {
		c.log.WarnContext(ctx, "cannot close a window", slog.String("digest", f.key.Digest.String()), slog.Any("error", err))
	}
	c.draftMemory.release(f)
	c.leaveFill(f)
}

// forgetFillLocked makes the next request for the blob start a new fill.
func (c *Cache) forgetFillLocked(f *fill) {
	if c.fills[f.key] == f {
		delete(c.fills, f.key)
	}
}

// cancelFill ends a fill that has users, and drops its bytes. cause is ErrMadeRoom, ErrWrongBytes, ErrDamaged or a
// *cachedisk.Error.
func (c *Cache) cancelFill(f *fill, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.users == 0 || f.stop == nil {
		return
	}
	c.forgetFillLocked(f)
	f.stop(cause)
	f.endIfComplete(cause)
}

// noteFillEnd records the result of a fill in notes, metrics and the log. It returns the error for the readers.
func (c *Cache) noteFillEnd(ctx context.Context, f *fill, err error, took time.Duration) error {
	key := upstreams.ObjectKey{Repo: f.repo, What: f.key.Digest.String()}
	log := c.log.With(slog.String("digest", f.key.Digest.String()), slog.Float64("seconds", took.Seconds()))
	if err == nil {
		c.cfg.Failures.Clear(key)
		c.metrics.FillsEnded.WithLabelValues("ok").Inc()
		if f.window == nil {
			c.noteSent(ctx, f.repo.Upstream, f.key.Digest)
			log.InfoContext(ctx, "blob is complete", slog.Int64("bytes", f.size))
		}
		return nil
	}
	err = c.cfg.Failures.Add(key, err, time.Now())
	if errors.Is(err, upstreams.ErrWrongBytes) {
		c.metrics.FillsEnded.WithLabelValues("wrong_bytes").Inc()
		log.ErrorContext(ctx, "upstream sent a wrong blob, which is removed", slog.Any("error", err))
		return err
	}
	c.metrics.FillsEnded.WithLabelValues("error").Inc()
	if cachedisk.IsFailure(err) {
		log.WarnContext(ctx, "the disk has failed during a blob", slog.Any("error", err))
		return err
	}
	log.WarnContext(ctx, "cannot read a blob from upstream", slog.Any("error", err))
	return err
}

// fillBlob opens the blob, reads what is missing from upstream, and verifies it.
func (c *Cache) fillBlob(ctx context.Context, f *fill) error {
	blob, info, err := c.openOrCreateBlob(ctx, f)
	if mustPass(err) {
		return c.passBlob(ctx, f, info)
	}
	if err != nil {
		return err
	}
	if !blob.Verified() {
		c.metrics.Fills.Inc()
	} else if !c.needsCheck(f.key) {
		f.setBlob(blob, nil)
		return nil
	}
	p := newPlan(blob.Size(), blob.PieceLength(), min(c.cfg.RangeSize, blob.Size()/256), blob.Have)
	resumed := p.missing < len(p.have)
	f.setBlob(blob, p)
	go func() { // otherwise only the next write would notice, and the plan has the lost pieces as done
		select {
		case <-blob.Failed():
			c.cancelFill(f, c.noteLostWrites(f))
		case <-ctx.Done():
		}
	}()
	defer c.postponeDigest(f)()
	if !blob.Complete() {
		if err := c.fetchBlob(ctx, f, f, info); err != nil {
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
		err = fmt.Errorf("blob %s: %w", f.key.Digest, ErrDamaged)
	}
	return err
}

// openOrCreateBlob opens the blob in the store. If it is not complete there, it asks upstream for the size, and
// creates the blob or resumes it. If mustPass is true for the error, it also returns info.
func (c *Cache) openOrCreateBlob(ctx context.Context, f *fill) (blob *store.Blob, info upstreams.BlobInfo, err error) {
	blob, sizeOnDisk, err := c.openComplete(ctx, f.key)
	if blob != nil {
		return blob, upstreams.BlobInfo{Size: blob.Size()}, nil // it may not be verified yet
	}
	if err != nil && !mustPass(c.health.Note(err)) {
		return nil, info, err
	}
	if info, err = c.infoOf(ctx, f); err != nil {
		return nil, info, err
	}
	if sizeOnDisk < 0 {
		reserved, err := c.reserveDraftMemory(ctx, f, info.Size)
		if err != nil || reserved || c.hasPassed(f.key) {
			return nil, info, cmp.Or(err, store.ErrNoSpace)
		}
	}
	if sizeOnDisk >= 0 && sizeOnDisk != info.Size { // upstream was wrong now or before
		if err := c.store.RemoveBlob(f.key); err != nil && !errors.Is(err, store.ErrNotFound) {
			return nil, info, c.health.Note(err)
		}
	}
	blob, err = c.createBlob(ctx, store.Spec{Digest: f.key.Digest, Size: info.Size, Scope: f.key.Scope})
	return blob, info, c.health.Note(err)
}

// infoOf returns what upstream says about the blob of a fill.
func (c *Cache) infoOf(ctx context.Context, f *fill) (upstreams.BlobInfo, error) {
	if f.file != nil {
		return f.file.Info, nil
	}
	up, err := c.cfg.Upstreams.Find(f.repo.Upstream)
	if err != nil {
		return upstreams.BlobInfo{}, err
	}
	return c.askForBlob(ctx, up, f.repo, f.key)
}

// openComplete opens a blob if all of it is on the disk. Otherwise it returns the size for which a part was stored, or -1.
func (c *Cache) openComplete(ctx context.Context, key store.Key) (blob *store.Blob, size int64, err error) {
	if c.isUnstored(key) {
		return nil, -1, nil
	}
	blob, err = c.store.OpenBlob(ctx, key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return nil, -1, nil
	case isDiskFull(err): // a part is on disk, and the rest needs room
		for _, part := range c.store.Blobs() {
			if part.Key == key {
				return nil, part.Size, nil
			}
		}
		return nil, -1, nil
	case err != nil:
		return nil, -1, err
	case blob.Complete():
		return blob, blob.Size(), nil
	}
	return nil, blob.Size(), blob.Close()
}

// setBlob gives the open blob to the readers. p is nil if the blob is complete.
func (f *fill) setBlob(blob *store.Blob, p *plan) {
	f.mu.Lock()
	f.size, f.blob, f.plan, f.complete = blob.Size(), blob, p, p == nil
	f.mu.Unlock()
	close(f.opened)
}

// setWindow gives the window of a blob of size bytes to the readers.
func (f *fill) setWindow(w *window, size int64) {
	f.mu.Lock()
	f.size, f.window = size, w
	f.mu.Unlock()
	close(f.opened)
}

// isOpen reports whether the fill has a blob or a window.
func (f *fill) isOpen() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.blob != nil || f.window != nil
}

// openedWindow returns the window, or nil if the fill has none yet.
func (f *fill) openedWindow() *window {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.window
}

// noteDelivered records that a client has got the bytes from off to end.
func (f *fill) noteDelivered(off, end int64) {
	if f.window != nil {
		f.window.noteDelivered(off, end)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.delivered.add(off, end)
}

// forgetDelivered is called when a new transfer of a stored blob begins.
func (f *fill) forgetDelivered() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.delivered = nil
}

// isDelivered reports whether each byte of a stored blob was sent to a client.
func (f *fill) isDelivered() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.delivered.firstMissing(0) == f.size
}

// end tells all readers that the fill has ended, with or without an error.
func (f *fill) end(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.complete = err, err == nil
	f.dropped = errors.Is(err, upstreams.ErrWrongBytes) || errors.Is(err, ErrDamaged) || errors.Is(err, ErrMadeRoom) || mustPass(err)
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
	if f.window != nil {
		return f.window.has(off, end)
	}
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
	if whole {
		f.digestAwaited.Store(true)
	}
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

// startRange implements destination. See plan.startRange for length. If inOrder is true, the range is always the first
// missing one.
func (f *fill) startRange(inOrder bool, length int64) *span {
	f.mu.Lock()
	defer f.mu.Unlock()
	if inOrder {
		return f.plan.startRange(nil, length)
	}
	return f.plan.startRange(f.waiters, length)
}

// write implements destination. It wakes the readers of the bytes, and marks complete pieces in the store.
func (f *fill) write(_ context.Context, s *span, data []byte, meter *flowmeter.Meter) error {
	meter.Begin(flowmeter.Writing)
	defer meter.End(flowmeter.Writing)
	if _, err := f.blob.WriteAt(data, s.at); err != nil {
		return err
	}
	f.mu.Lock()
	from := s.at
	first, last := f.plan.advance(s, int64(len(data)))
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

// awaitRange implements destination. It never waits, because the whole blob has room.
func (f *fill) awaitRange(context.Context) (more bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.plan.hasFreePiece(), nil
}

// isAhead implements destination.
func (f *fill) isAhead() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.waiters) == 0
}

// endRange implements destination.
func (f *fill) endRange(s *span) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.plan.endRange(s)
}

// wrongBytesError converts the store's digest mismatch error to ErrWrongBytes.
func wrongBytesError(repo upstreams.Repository, err error) error {
	if corrupt, ok := errors.AsType[*store.CorruptError](err); ok {
		return upstreams.WrongDigestError(repo, corrupt.Key.Digest, corrupt.Actual)
	}
	return err
}
