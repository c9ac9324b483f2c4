package readahead

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"
)

// File is something that a server sends in ranges.
type File struct {
	Size       int64 // in bytes
	RangeBytes int   // the length of a range, which is held in memory
	// Stretch allows longer ranges while a few connections are fast. They need no more memory than many connections.
	// It also allows shorter ones while many connections are slow.
	Stretch bool
	// Fetch fills buf with the bytes from offset on. It calls arrived whenever the next n have arrived, and must not
	// change them afterwards. It is called from several goroutines.
	Fetch func(ctx context.Context, offset int64, buf []byte, arrived func(n int)) error
	// Caller gives the memory, and is told of arrivals. Only Fetch sees refusals, so it has to
	// tell the Tuner and the Caller of them.
	Caller Caller
}

// Open returns the bytes of a file from offset on, in order. It keeps as many requests running as the tuner says. ctx and
// Close end the requests that are under way.
func Open(ctx context.Context, tuner *Tuner, f File, offset int64) io.ReadCloser {
	ctx, cancel := context.WithCancel(ctx)
	tuner.CountBlobs(1)
	r := &readAhead{tuner: tuner, memory: tuner.memoryFor(f.Caller.Memory), file: f, ctx: ctx, next: offset}
	r.leaveTuner = sync.OnceFunc(func() { tuner.CountBlobs(-1) })
	r.memory.files.Add(1)
	r.readable.L = &r.mu
	r.close = sync.OnceFunc(func() {
		cancel()
		r.fetching.Wait()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.closed = true
		r.leaveTuner()
		r.memory.files.Add(-1)
		r.memory.held.Add(-int64(r.held))
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.startRanges()
	return r
}

// wakeBytes is how much of an unfinished range has to arrive before its reader goes on.
const wakeBytes = 512 << 10

// readAhead is an open file. One goroutine reads it, and one goroutine per range fills the buffers.
type readAhead struct {
	tuner      *Tuner
	memory     *Memory
	file       File
	ctx        context.Context // of Open: io.Reader has no parameter for it
	close      func()
	leaveTuner func() // gives the file's share of the streams to the others
	fetching   sync.WaitGroup

	mu             sync.Mutex
	readable       sync.Cond
	next           int64        // the first byte that was not requested yet
	ranges         []*fileRange // in the order of the file; the first one is being read
	running        int          // of them
	held           int          // their bytes
	failed, closed bool
	lastLength     int // of the range that has ended last
	lastTook       time.Duration
}

// fileRange is a range of the file that was requested.
type fileRange struct {
	buf           []byte
	arrived, read int // bytes of buf
	ended         bool
	err           error
}

func (p *fileRange) isReadable() bool { return p.ended || p.arrived-p.read >= wakeBytes }

// startRanges requests the next ranges. The caller holds r.mu.
func (r *readAhead) startRanges() {
	for r.next < r.file.Size && r.wantsRange() {
		offset, left := r.next, r.file.Size-r.next
		n := int(min(int64(r.tuner.lengthRule(r.file, left).next(r.lastLength, r.lastTook)), left))
		if len(r.ranges) > 0 && !r.hasRoom(n) {
			return
		}
		part := &fileRange{buf: r.memory.take(n)}
		r.ranges = append(r.ranges, part)
		r.next, r.running, r.held = r.next+int64(n), r.running+1, r.held+n
		r.fetching.Go(func() { r.fetchRange(offset, part) })
	}
}

// wantsRange reports whether a stream is free. Finished ranges pile up behind a slow one, but not
// behind a slow reader.
func (r *readAhead) wantsRange() bool {
	streams := r.tuner.PerBlob()
	switch {
	case len(r.ranges) == 0:
		return true
	case r.failed || r.running >= streams || r.ctx.Err() != nil:
		return false
	}
	return len(r.ranges) < streams || !r.ranges[0].ended
}

func (r *readAhead) fetchRange(offset int64, part *fileRange) {
	asked, answered := time.Now(), false
	r.tuner.CountRunning(1, asked)
	err := r.file.Fetch(r.ctx, offset, part.buf, func(n int) {
		if arrived := r.file.Caller.Arrived; arrived != nil {
			arrived(n)
		}
		if !answered {
			answered = true
			r.tuner.NoteAnswer(time.Since(asked))
		}
		r.tuner.CountBytes(int64(n), time.Now())
		r.mu.Lock()
		defer r.mu.Unlock()
		part.arrived += n
		r.goOn()
	})
	r.tuner.CountRunning(-1, time.Now())
	r.mu.Lock()
	defer r.mu.Unlock()
	part.ended, part.err = true, err
	if err == nil {
		part.arrived = len(part.buf)
	}
	r.running, r.failed = r.running-1, r.failed || err != nil
	r.lastLength, r.lastTook = len(part.buf), time.Since(asked)
	r.tuner.noteRange(r.file, r.lastLength, r.lastTook)
	r.goOn()
	if r.running == 0 && r.next == r.file.Size { // its reader may come much later
		r.leaveTuner()
	}
}

// goOn follows the progress of a range. The caller holds r.mu.
func (r *readAhead) goOn() {
	r.startRanges()
	if r.ranges[0].isReadable() {
		r.readable.Signal()
	}
}

// Read implements io.Reader.
func (r *readAhead) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	next, err := r.Lend(int64(len(b)))
	return copy(b, next), err
}

// Lender is implemented by the readers of Open. It saves the copy that Read makes.
type Lender interface {
	// Lend returns the next 1 to limit bytes, or an error. They are valid until the next call of the reader.
	Lend(limit int64) ([]byte, error)
}

// Lend implements Lender.
func (r *readAhead) Lend(limit int64) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.ranges) > 0 {
		switch part := r.ranges[0]; {
		case r.closed:
			return nil, r.ctx.Err()
		case part.err != nil:
			return nil, part.err
		case part.read < part.arrived:
			next := part.buf[part.read:part.arrived]
			next = next[:min(int64(len(next)), limit)]
			part.read += len(next)
			return next, nil
		case part.ended:
			r.ranges[0], r.ranges, r.held = nil, r.ranges[1:], r.held-len(part.buf)
			r.memory.give(part.buf)
			r.startRanges()
		default:
			r.readable.Wait()
		}
	}
	return nil, io.EOF
}

// Close ends the requests that are under way.
func (r *readAhead) Close() error {
	r.close()
	return nil
}

// ReadFull is io.ReadFull for File.Fetch. A body that ends too early is an io.ErrUnexpectedEOF.
func ReadFull(body io.Reader, buf []byte, arrived func(n int)) (got int, err error) {
	for got < len(buf) && err == nil {
		var n int
		if n, err = body.Read(buf[got:]); n > 0 {
			got += n
			arrived(n)
		}
	}
	switch {
	case got == len(buf):
		return got, nil
	case errors.Is(err, io.EOF):
		return got, io.ErrUnexpectedEOF
	}
	return got, err
}
