package publish

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Small files share a layer. One after another, each would cost its round trips, and would be too short for many
// connections. So up to maxFilesAhead are opened early, while they have less than maxBytesAhead together. All
// layers that share their Uploads stop at maxSharedBytesAhead, which limits the memory for their ranges.
const maxFilesAhead, maxBytesAhead, maxSharedBytesAhead = 8, 16 << 20, 32 << 20

// filesAhead opens the files of one layer in order. Only one goroutine may use it.
type filesAhead struct {
	source    Source
	caller    readahead.Caller
	left      []model.File  // that may still be opened early
	opened    []*earlyFile  // in order
	bytes     int64         // their size
	shared    *atomic.Int64 // the same for all layers; needed only if there are files left
	throttled atomic.Bool   // the source has refused a request as one too many
}

// earlyFile is a file that is opened in the background.
type earlyFile struct {
	file  model.File
	stop  context.CancelFunc
	begun chan struct{} // closed when the other fields are set

	*bufio.Reader
	content io.Closer
	err     error
}

// open is Source.Open for the file after the last one. Only the first file may have an offset.
func (a *filesAhead) open(ctx context.Context, path string, offset int64) (io.ReadCloser, error) {
	if len(a.opened) == 0 {
		for len(a.left) > 0 && a.left[0].Path <= path { // a resumed layer skips some
			a.left = a.left[1:]
		}
		content, err := a.openNow(ctx, path, offset)
		if err == nil {
			a.openNext(ctx)
		}
		return content, err
	}
	f := a.opened[0]
	a.opened = a.opened[1:]
	a.count(-f.file.Size)
	a.openNext(ctx)
	if <-f.begun; f.err != nil {
		return nil, errors.Join(f.err, f.Close())
	}
	return f, nil
}

func (a *filesAhead) openNow(
	ctx context.Context, path string, offset int64,
) (io.ReadCloser, error) {
	return a.source.Open(ctx, path, offset, a.caller.OnThrottle(func() { a.throttled.Store(true) }))
}

func (a *filesAhead) openNext(ctx context.Context) {
	for len(a.left) > 0 && a.hasRoom() {
		ctx, stop := context.WithCancel(ctx)
		f := &earlyFile{file: a.left[0], stop: stop, begun: make(chan struct{})}
		a.left, a.opened = a.left[1:], append(a.opened, f)
		a.count(f.file.Size)
		go f.begin(ctx, a)
	}
}

func (a *filesAhead) hasRoom() bool {
	hasMemory := a.bytes < maxBytesAhead && a.shared.Load() < maxSharedBytesAhead
	return hasMemory && len(a.opened) < maxFilesAhead && !a.throttled.Load()
}

func (a *filesAhead) count(bytes int64) {
	a.bytes += bytes
	a.shared.Add(bytes)
}

// close closes the files that nobody has asked for.
func (a *filesAhead) close() {
	for _, f := range a.opened {
		f.stop()
	}
	for _, f := range a.opened {
		<-f.begun
		_ = f.Close() // nothing of it was used
		a.count(-f.file.Size)
	}
	a.opened = nil
}

// begin opens the file and reads its first bytes, because some sources send no request before that.
func (f *earlyFile) begin(ctx context.Context, from *filesAhead) {
	defer close(f.begun)
	content, err := from.openNow(ctx, f.file.Path, 0)
	if f.err = err; err != nil {
		return
	}
	f.content, f.Reader = content, bufio.NewReader(content)
	if _, err := f.Peek(1); !errors.Is(err, io.EOF) {
		f.err = err
	}
}

// Close implements io.Closer.
func (f *earlyFile) Close() error {
	defer f.stop()
	if f.content == nil {
		return nil
	}
	return f.content.Close()
}
