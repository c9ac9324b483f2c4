package hugepage

import (
	"io"
	"sync"
)

var buffers = sync.Pool{New: func() any { return new([Size]byte) }}

// Writer writes a file in order, one whole huge page at a time. It writes each page in the background while it collects the
// next. Otherwise a caller that also hashes would stand still for every fourth write. The caller has to call Flush, also
// after an error.
type Writer struct {
	to   io.Writer
	off  int64       // of the next byte
	buf  *[Size]byte // nil while held is 0
	held int

	writing sync.WaitGroup
	err     error // the first one; valid after writing has ended
}

// NewWriter returns a Writer for a file whose next byte is at off.
func NewWriter(file io.Writer, off int64) *Writer { return &Writer{to: file, off: off} }

// Write implements io.Writer. Its error is that of an earlier page.
func (w *Writer) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if w.buf == nil {
			w.buf = buffers.Get().(*[Size]byte)
		}
		room := Size - int(w.off%Size)
		n := copy(w.buf[w.held:w.held+room], p[written:])
		written, w.held, w.off = written+n, w.held+n, w.off+int64(n)
		if n < room {
			break
		}
		if w.writing.Wait(); w.err != nil {
			return written, w.err
		}
		w.writing.Go(w.takePage())
	}
	return written, nil
}

// Flush returns when all bytes are written.
func (w *Writer) Flush() error {
	if w.writing.Wait(); w.err == nil && w.buf != nil {
		w.takePage()()
	}
	return w.err
}

// takePage returns a function that writes the bytes that are held now.
func (w *Writer) takePage() func() {
	buf, n := w.buf, w.held
	w.buf, w.held = nil, 0
	return func() {
		defer buffers.Put(buf)
		_, w.err = w.to.Write(buf[:n])
	}
}
