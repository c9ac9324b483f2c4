package publish

import (
	"context"
	"errors"
	"io"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// cursor is a position in the tar of a compressed layer. Such a layer can only be read forwards.
type cursor struct {
	countingReader
	window int64
	end    context.CancelFunc
	close  func()
}

// openCompressed returns size bytes of a layer's tar from offset on. It continues from the position
// where the last reader of the layer ended, if that is before offset.
func (a *ImageSource) openCompressed(
	ctx context.Context, l *imageLayer, offset, size int64, options registry.ReadOptions,
) (io.ReadCloser, error) {
	a.mu.Lock()
	c := a.idleCursors[l.Digest]
	delete(a.idleCursors, l.Digest)
	a.mu.Unlock()
	if c != nil && c.n > offset {
		c.close()
		c = nil
	}
	if c == nil {
		var err error
		if c, err = a.newCursor(ctx, l, options); err != nil {
			return nil, err
		}
	}
	r := &cursorReader{Reader: io.LimitReader(c, size), cursor: c, artifact: a, layer: l.Digest, stop: context.AfterFunc(ctx, c.end)}
	if _, err := io.CopyN(io.Discard, c, offset-c.n); err != nil {
		r.broken = true
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// newCursor opens a layer. The layer stays open when ctx ends, because other readers may continue
// from there.
func (a *ImageSource) newCursor(
	ctx context.Context, l *imageLayer, options registry.ReadOptions,
) (*cursor, error) {
	a.closeIdleCursors(maxWindows - l.window)
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	blob, err := a.from.OpenRangeWith(ctx, descriptorOf(l.Layer), 0, l.Size, options)
	if err != nil {
		cancel()
		return nil, err
	}
	plain, closePlain, err := ordinary.Decompress(blob, l.Encoding)
	if err != nil {
		cancel()
		return nil, errors.Join(err, blob.Close())
	}
	return &cursor{countingReader: countingReader{r: plain}, window: l.window, end: cancel, close: func() {
		cancel()
		closePlain()
		blob.Close()
	}}, nil
}

// closeIdleCursors closes idle cursors until the others take at most room bytes of memory.
func (a *ImageSource) closeIdleCursors(room int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for layer, c := range a.idleCursors {
		if room -= c.window; room < 0 {
			c.close()
			delete(a.idleCursors, layer)
		}
	}
}

// cursorReader reads one file of a compressed layer.
type cursorReader struct {
	io.Reader
	cursor   *cursor
	artifact *ImageSource
	layer    digest.Digest
	stop     func() bool
	broken   bool
}

// Read implements io.Reader.
func (r *cursorReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.broken = r.broken || err != nil && !errors.Is(err, io.EOF)
	return n, err
}

// Close leaves the cursor for the next reader of the layer.
func (r *cursorReader) Close() error {
	if !r.stop() || r.broken {
		r.cursor.close()
		return nil
	}
	r.artifact.mu.Lock()
	defer r.artifact.mu.Unlock()
	if old := r.artifact.idleCursors[r.layer]; old != nil {
		old.close()
	}
	r.artifact.idleCursors[r.layer] = r.cursor
	return nil
}
