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
	Stretch bool
	// Fetch fills buf with the bytes from offset on. It calls arrived whenever some have arrived. It is called from
	// several goroutines.
	Fetch func(ctx context.Context, offset int64, buf []byte, arrived func(n int)) error
}

type arrivalsKey struct{}

// WithArrivals returns a context for Open that reports bytes as they arrive. A reader gets them only with their range.
func WithArrivals(ctx context.Context, arrived func(n int)) context.Context {
	return context.WithValue(ctx, arrivalsKey{}, arrived)
}

// Open returns the bytes of a file from offset on, in order. It requests as many ranges ahead as the tuner says. ctx and
// Close end the requests that are under way.
func Open(ctx context.Context, tuner *Tuner, f File, offset int64) io.ReadCloser {
	ctx, cancel := context.WithCancel(ctx)
	tuner.CountBlobs(1)
	r := &readAhead{tuner: tuner, file: f, ctx: ctx, next: offset, stretch: 1}
	r.close = sync.OnceFunc(func() {
		cancel()
		r.running.Wait()
		tuner.CountBlobs(-1)
	})
	r.startRanges(nil)
	return r
}

// readAhead is an open file. One goroutine reads it, and one goroutine per range fills the buffers.
type readAhead struct {
	tuner   *Tuner
	file    File
	ctx     context.Context // of Open: io.Reader has no parameter for it
	close   func()
	next    int64        // the first byte that was not requested yet
	ranges  []*fileRange // in the order of the file; the first one is being read
	stretch int          // the next range has this many times File.RangeBytes
	running sync.WaitGroup
	err     error // the result of the last Read
}

// fileRange is a range of the file that was requested.
type fileRange struct {
	buf    []byte
	result chan error    // receives one value when buf is full or the request has failed for good
	took   time.Duration // valid after result
	full   bool
	read   int // bytes of buf that were read
}

// startRanges requests the next ranges. spare is a buffer that can be used again, or nil.
func (r *readAhead) startRanges(spare []byte) {
	for wanted := r.tuner.PerBlob(); len(r.ranges) < wanted && r.next < r.file.Size; spare = nil {
		offset, n := r.next, min(int64(r.stretch*r.file.RangeBytes), r.file.Size-r.next)
		if int64(len(spare)) < n || len(spare) > r.stretch*r.file.RangeBytes {
			spare = make([]byte, n)
		}
		part := &fileRange{buf: spare[:n], result: make(chan error, 1)}
		r.next += n
		r.ranges = append(r.ranges, part)
		r.running.Go(func() { part.result <- r.fetchRange(offset, part) })
	}
}

func (r *readAhead) fetchRange(offset int64, part *fileRange) error {
	asked, answered := time.Now(), false
	r.tuner.CountRunning(1, asked)
	defer func() {
		part.took = time.Since(asked)
		r.tuner.CountRunning(-1, time.Now())
	}()
	arrived, _ := r.ctx.Value(arrivalsKey{}).(func(n int))
	return r.file.Fetch(r.ctx, offset, part.buf, func(n int) {
		if arrived != nil {
			arrived(n)
		}
		if !answered {
			answered = true
			r.tuner.NoteAnswer(time.Since(asked))
		}
		r.tuner.CountBytes(int64(n), time.Now())
	})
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
	for r.err == nil {
		if len(r.ranges) == 0 {
			r.err = io.EOF
			break
		}
		part := r.ranges[0]
		if !part.full {
			if r.err = <-part.result; r.err != nil {
				break
			}
			part.full = true
		}
		if part.read < len(part.buf) {
			next := part.buf[part.read:]
			next = next[:min(int64(len(next)), limit)]
			part.read += len(next)
			return next, nil
		}
		r.ranges[0], r.ranges = nil, r.ranges[1:]
		if r.file.Stretch {
			r.stretch = nextStretch(len(part.buf)/r.file.RangeBytes, r.tuner.room(), part.took)
		}
		r.startRanges(part.buf)
	}
	return nil, r.err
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
