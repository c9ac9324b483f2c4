package hugepage

import (
	"io"
	"sync"
)

var buffers = sync.Pool{New: func() any { return new([Size]byte) }}

// Writer writes a file in order, one whole huge page at a time. It holds up to Size bytes until Flush is called.
type Writer struct {
	to   io.Writer
	off  int64       // of the first byte that is not written yet
	buf  *[Size]byte // nil while held is 0
	held int
}

// NewWriter returns a Writer for a file whose next byte is at off.
func NewWriter(file io.Writer, off int64) *Writer { return &Writer{to: file, off: off} }

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		room := Size - int(w.off%Size) - w.held
		part := p[written:min(len(p), written+room)]
		written += len(part)
		if w.held == 0 && len(part) == room {
			err = w.write(part)
			continue
		}
		if w.buf == nil {
			w.buf = buffers.Get().(*[Size]byte)
		}
		w.held += copy(w.buf[w.held:], part)
		if len(part) == room {
			err = w.Flush()
		}
	}
	return written, err
}

// Flush writes the bytes that the Writer holds.
func (w *Writer) Flush() error {
	if w.buf == nil {
		return nil
	}
	err := w.write(w.buf[:w.held])
	buffers.Put(w.buf)
	w.buf, w.held = nil, 0
	return err
}

func (w *Writer) write(p []byte) error {
	n, err := w.to.Write(p)
	w.off += int64(n)
	return err
}
