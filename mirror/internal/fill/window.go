package fill

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// windowTick is the resolution of the times in a windowPlan.
const windowTick = 100 * time.Millisecond

// windowBuffer holds the bytes of a window: a scratch file of the store, or memory.
type windowBuffer interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
}

// window holds a moving part of a blob for which the disk has no room. Byte i of the blob is at i modulo the capacity in
// the buffer. A blobFetch writes to the window, and the blob's readers share it. windowPlan makes the decisions.
type window struct {
	buffer    windowBuffer
	capacity  int64
	onDisk    bool
	hasRanges bool // upstream can send ranges

	mu        sync.Mutex
	plan      *windowPlan
	changed   chan struct{} // see awaitLocked; nil while nobody waits
	stopFetch func()        // ends the running ranges; nil before the first one
	verified  bool
	err       error // why the window has ended
}

// errOutside means that the window does not have a reader's bytes, and will not get them soon.
var errOutside = errors.New("not in the window")

// changedLocked wakes the fetch and the hash after a change of the plan. It ends the fetch if the window has to move.
func (w *window) changedLocked() {
	if w.plan.moving && w.stopFetch != nil {
		w.stopFetch()
	}
	if w.changed != nil {
		close(w.changed)
		w.changed = nil
	}
}

// awaitLocked returns when ready does, or with an error when ctx or the window ends. It releases w.mu while it waits.
func (w *window) awaitLocked(ctx context.Context, ready func() bool) error {
	for !ready() {
		if w.err != nil {
			return w.err
		}
		if w.changed == nil {
			w.changed = make(chan struct{})
		}
		if err := w.sleepLocked(ctx, w.changed); err != nil {
			return err
		}
	}
	return nil
}

func (w *window) sleepLocked(ctx context.Context, wake <-chan struct{}) error {
	w.mu.Unlock()
	defer w.mu.Lock()
	select {
	case <-wake:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (w *window) wakeReadersLocked() {
	for _, r := range w.plan.readers {
		r.notify()
	}
}

// runFetches calls fetch, and calls it again each time the window moves. It returns when fetch fails or ctx ends.
func (w *window) runFetches(ctx context.Context, fetch func(context.Context) error) error {
	for {
		fetchCtx, stop := context.WithCancel(ctx)
		w.mu.Lock()
		w.stopFetch = stop
		w.plan.endMove()
		w.wakeReadersLocked()
		w.mu.Unlock()
		err := fetch(fetchCtx)
		if err != nil && fetchCtx.Err() == nil {
			stop()
			return err
		}
		<-fetchCtx.Done()
		stop()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// awaitRange implements destination.
func (w *window) awaitRange(ctx context.Context) (more bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.plan
	done := func() bool { return p.next == p.size || !w.hasRanges && len(p.running) > 0 }
	err = w.awaitLocked(ctx, func() bool { return done() || p.fetchable() > 0 })
	return !done(), err
}

// startRange implements destination. If upstream cannot send ranges, the range is the rest of the blob, and write waits
// for room.
func (w *window) startRange(_ bool, length int64) *span {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.plan
	n := min(p.fetchable(), max(p.step, length/p.step*p.step))
	if n == 0 {
		return nil
	}
	s := &span{start: p.next, at: p.next, end: p.next + n}
	if !w.hasRanges {
		s.end = p.size
	}
	p.running = append(p.running, s)
	p.claim(n)
	return s
}

// write implements destination.
func (w *window) write(ctx context.Context, s *span, data []byte, meter *flowmeter.Meter) error {
	for len(data) > 0 {
		room, err := w.awaitRoom(ctx, s)
		if err != nil {
			return err
		}
		at := s.at % w.capacity
		meter.Begin(flowmeter.Writing)
		n, err := w.buffer.WriteAt(data[:min(int64(len(data)), room, w.capacity-at)], at)
		meter.End(flowmeter.Writing)
		if err != nil {
			return err
		}
		data = data[n:]
		w.noteWritten(s, int64(n))
	}
	return nil
}

// awaitRoom returns how many bytes of s can be written. Only a range that is longer than its claim has to wait.
func (w *window) awaitRoom(ctx context.Context, s *span) (int64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.plan
	if err := w.awaitLocked(ctx, func() bool { return !p.moving && (s.at < p.next || p.fetchable() > 0) }); err != nil {
		return 0, err
	}
	if s.at == p.next {
		p.claim(p.fetchable())
	}
	return p.next - s.at, nil
}

func (w *window) noteWritten(s *span, n int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	from := w.plan.head
	w.plan.advance(s, n)
	for _, r := range w.plan.readers {
		if r.at >= from && r.at < w.plan.head {
			r.notify()
		}
	}
	w.changedLocked()
}

// isAhead implements destination. A window moves with its readers.
func (*window) isAhead() bool { return false }

// endRange implements destination. A range that has failed stays in the plan, so that head does not pass its gap.
func (w *window) endRange(*span) {}

// openReader registers a reader of the bytes from off to end. The caller calls closeReader.
func (w *window) openReader(off, end int64) *windowReader {
	r := &windowReader{waiter: waiter{wantedRange{off, end}, make(chan struct{}, 1)}, at: off}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.plan.addReader(r)
	return r
}

func (w *window) closeReader(r *windowReader) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.plan.removeReader(r)
	w.changedLocked()
}

// read waits for the next bytes of r, and copies them to buf. The error is errOutside, ctx's, or why the window has
// ended.
func (w *window) read(ctx context.Context, r *windowReader, buf []byte) (int, error) {
	n, moves, err := w.awaitBytes(ctx, r)
	if err != nil {
		return 0, err
	}
	got, err := w.readBuffer(buf[:min(n, int64(len(buf)))], r.at)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.err != nil:
		return 0, w.err
	case r.at < w.plan.base || moves != w.plan.moves: // the bytes may have been overwritten during the read
		return 0, errOutside
	case err != nil:
		return 0, err
	}
	r.at += int64(got)
	return got, nil
}

// awaitBytes returns how many bytes of r are in the buffer, and how often the window had moved by then.
func (w *window) awaitBytes(ctx context.Context, r *windowReader) (n int64, moves int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p := w.plan; w.err == nil; {
		place := p.place(r)
		w.changedLocked()
		switch {
		case place == outside:
			return 0, 0, errOutside
		case place == inWindow && r.at < p.head:
			return min(r.end, p.head) - r.at, p.moves, nil
		}
		if err := w.sleepLocked(ctx, r.wake); err != nil {
			return 0, 0, err
		}
	}
	return 0, 0, w.err
}

// readBuffer reads bytes of the blob at off. It stops at the end of the buffer.
func (w *window) readBuffer(buf []byte, off int64) (int, error) {
	at := off % w.capacity
	return w.buffer.ReadAt(buf[:min(int64(len(buf)), w.capacity-at)], at)
}

// noteDelivered records that a client has got the bytes from off to end.
func (w *window) noteDelivered(off, end int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.plan.noteDelivered(off, end)
	w.changedLocked()
}

// has reports whether all bytes from off to end are in the buffer.
func (w *window) has(off, end int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return off >= w.plan.base && end <= w.plan.head
}

// distrust makes readers get the bytes that are in the buffer from upstream instead.
func (w *window) distrust() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.plan.distrusted = w.plan.head
}

// tick lets windowTick pass, and reports whether the window is finished.
func (w *window) tick() (finished bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.plan.tick(windowTick)
	w.wakeReadersLocked()
	w.changedLocked()
	return w.plan.finished()
}

// end gives all readers err, and frees the buffer.
func (w *window) end(err error) error {
	w.mu.Lock()
	w.err = err
	w.wakeReadersLocked()
	w.changedLocked()
	w.mu.Unlock()
	return w.buffer.Close()
}
