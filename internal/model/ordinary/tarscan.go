package ordinary

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/docker/go-units"
)

// This file reads the tars of images that anybody may have made. Unpacking, packing and restoring
// all read through it, so they have the same limits on what a layer expands to. A megabyte of zstd
// can stand for 30 GB.

// meanHeaderBytes limits the average length of a file's tar headers.
const meanHeaderBytes = 4096

// ErrExpands means that the tars have more bytes than their Budget.
var ErrExpands = errors.New("it expands")

// TarBudget limits all tars of an image together. Several goroutines may use it.
type TarBudget struct {
	maxBytes, maxFiles int64
	// stated is the sum of the sizes in the headers. It ends a huge file before it is read, and a
	// sparse one, whose zeros are not in the tar.
	stated  atomic.Int64
	read    atomic.Int64
	skipped atomic.Int64 // see Reader.Skipped
}

// NewTarBudget allows tars of maxBytes bytes, with room for the headers of maxFiles files.
func NewTarBudget(maxBytes, maxFiles int64) *TarBudget {
	return &TarBudget{maxBytes: maxBytes, maxFiles: maxFiles}
}

func (b *TarBudget) addFile(size int64) error { return b.spend(&b.stated, max(size, 0)) }

func (b *TarBudget) addRead(bytes int64, skipped bool) error {
	if skipped {
		b.skipped.Add(bytes)
	}
	if b.skipped.Load()/meanHeaderBytes > b.maxFiles {
		return errors.New("has too many bytes that belong to no file")
	}
	return b.spend(&b.read, bytes)
}

// spend adds bytes to one of the budget's sums.
func (b *TarBudget) spend(sum *atomic.Int64, bytes int64) error {
	total := sum.Add(bytes)
	if max(bytes, total) > b.maxBytes { // total can overflow
		return fmt.Errorf("%w to more than %s, the limit for layers of this size: "+
			"push the image again without compression and sparse files",
			ErrExpands, units.BytesSize(float64(b.maxBytes)))
	}
	return nil
}

// TarReader is a tar.Reader within a Budget.
type TarReader struct {
	// Skipped gets the bytes that Read does not return: headers, padding, and files that are left
	// out. It is io.Discard at first.
	Skipped io.Writer

	budget   *TarBudget
	from     io.Reader
	archive  *tar.Reader
	offset   int64
	skipping bool
}

// NewTarReader reads a tar that is not compressed.
func NewTarReader(from io.Reader, budget *TarBudget) *TarReader {
	r := &TarReader{Skipped: io.Discard, budget: budget, from: from}
	r.archive = tar.NewReader(readFunc(r.readCounted))
	return r
}

// Next returns the next header, or io.EOF. Its names can be parts of a string of 1 MiB, so the
// caller must clone a name that it keeps.
func (r *TarReader) Next() (*tar.Header, error) {
	r.skipping = true
	h, err := r.archive.Next()
	r.skipping = false
	switch {
	case errors.Is(err, io.EOF):
		return nil, io.EOF
	case err != nil:
		return nil, fmt.Errorf("tar: %w", err)
	case h.Typeflag == tar.TypeLink: // it has no content, whatever size it states
		return h, nil
	}
	if err := r.budget.addFile(h.Size); err != nil {
		return nil, fmt.Errorf("file %.200q has %d bytes: %w", h.Name, h.Size, err)
	}
	return h, nil
}

// Read reads the content of the current file.
func (r *TarReader) Read(p []byte) (int, error) { return r.archive.Read(p) }

// Offset returns the position in the tar. After Next, the file's content begins there.
func (r *TarReader) Offset() int64 { return r.offset }

// SkipRest reads what follows the end of the tar.
func (r *TarReader) SkipRest() error {
	r.skipping = true
	_, err := io.Copy(io.Discard, readFunc(r.readCounted))
	return err
}

func (r *TarReader) readCounted(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.offset += int64(n)
	if err := r.budget.addRead(int64(n), r.skipping); err != nil {
		return 0, err
	}
	if !r.skipping {
		return n, err
	}
	if _, err := r.Skipped.Write(p[:n]); err != nil {
		return 0, err
	}
	return n, err
}

type readFunc func([]byte) (int, error)

// Read implements io.Reader.
func (f readFunc) Read(p []byte) (int, error) { return f(p) }
