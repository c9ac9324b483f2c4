package upload

import (
	"context"
	"io"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// readAhead is how many blocks a feed holds: 8 MiB.
const readAhead = 16

// block is a part of a blob.
type block struct {
	data   []byte
	mark   *Mark         // after data; may be nil
	digest digest.Digest // of the blob; set in the last block
	err    error
}

// feed reads a stream in a goroutine of its own, so that reading and hashing overlap with sending.
type feed struct {
	full    chan block
	free    chan []byte
	stop    context.CancelFunc
	reading sync.WaitGroup

	current block
	rest    []byte // of current
	at      int64  // of the next byte
}

// streamError is a failure to read a blob or to save its progress. The target is not the cause.
type streamError struct{ error }

// startFeed begins to read a blob at a mark. size may be -1, and turn nil. The caller closes the feed.
func startFeed(
	ctx context.Context, from *Mark, size int64, turn *turn, caller readahead.Caller,
) *feed {
	f := &feed{full: make(chan block, readAhead+1), free: make(chan []byte, readAhead), at: from.At}
	for range readAhead {
		f.free <- nil // allocated when it is needed
	}
	ctx, f.stop = context.WithCancel(ctx)
	f.reading.Go(func() {
		if err := f.readBlocks(ctx, from, size, turn, caller); err != nil {
			f.full <- block{err: streamError{err}}
		}
	})
	return f
}

// readBlocks passes the last block on together with the result of the verification.
func (f *feed) readBlocks(
	ctx context.Context, from *Mark, size int64, turn *turn, caller readahead.Caller,
) error {
	arrived, filled := turn.measure(from.At)
	caller.Arrived = arrived
	stream, err := from.Open(ctx, caller)
	if err != nil {
		return err
	}
	defer stream.Close()
	for at := from.At; ; {
		var b block
		select {
		case b.data = <-f.free:
		case <-ctx.Done():
			return ctx.Err()
		}
		if b.data == nil {
			b.data = make([]byte, Block)
		}
		n, err := stream.Fill(ctx, b.data)
		if err != nil {
			return err
		}
		filled(n)
		b.data, at = b.data[:n], at+int64(n)
		if b.mark, err = stream.Mark(); err != nil {
			return err
		}
		if n < Block || at == size {
			if b.digest, err = stream.Finish(); err != nil {
				b.err = streamError{err}
			}
			f.full <- b
			return nil
		}
		f.full <- b
	}
}

func (f *feed) close() {
	f.stop()
	f.reading.Wait()
}

// await waits until rest has bytes. It returns io.EOF at the end of the blob, and io.ErrClosedPipe
// if abort is closed first.
func (f *feed) await(abort <-chan struct{}) error {
	for len(f.rest) == 0 {
		switch {
		case f.current.err != nil:
			return f.current.err
		case f.current.digest != "":
			return io.EOF
		}
		select {
		case next := <-f.full:
			if f.current.data != nil {
				f.free <- f.current.data
			}
			f.current, f.rest = next, next.data
		case <-abort:
			return io.ErrClosedPipe
		}
	}
	return nil
}

func (f *feed) take(most int64) []byte {
	data := f.rest[:min(int64(len(f.rest)), most)]
	f.rest, f.at = f.rest[len(data):], f.at+int64(len(data))
	return data
}

// skipTo drops the bytes before offset, and waits for the next one or the end of the blob.
func (f *feed) skipTo(offset int64) error {
	for {
		if err := f.await(nil); err != nil || f.at >= offset {
			return f.current.err
		}
		f.take(offset - f.at)
	}
}

// body gives the bytes of a feed up to end to one request.
type body struct {
	feed     *feed
	meter    *flowmeter.Meter // may be nil
	end      int64
	commits  bool         // the request also commits the blob
	taken    atomic.Int64 // feed.at after the last Read
	detached chan struct{}
	mu       sync.Mutex // held during a Read
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.feed == nil || b.feed.at == b.end {
		return 0, io.EOF
	}
	if err := b.awaitBytes(); err != nil {
		return 0, err
	}
	// Other requests may end with a damaged block: distribution cannot cancel an upload after a broken one.
	if err := b.feed.current.err; err != nil && b.commits {
		return 0, err
	}
	n := copy(p, b.feed.take(min(int64(len(p)), b.end-b.feed.at)))
	b.meter.CountBytes(flowmeter.Writing, n)
	b.taken.Store(b.feed.at)
	return n, nil
}

// awaitBytes waits for the feed. The request is open meanwhile, but the registry is not what holds it up.
func (b *body) awaitBytes() error {
	if len(b.feed.rest) > 0 {
		return nil
	}
	b.meter.End(flowmeter.Writing)
	defer b.meter.Begin(flowmeter.Writing)
	return b.feed.await(b.detached)
}

// detach takes the feed back. net/http may still read a body after the answer has arrived.
func (b *body) detach() {
	close(b.detached)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.feed = nil
}
