package publish

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// blobReader reads a whole blob and hashes it. The first bytes come from the disk, where an earlier
// Pull has left them, the others from the registry. Only one goroutine may use it.
type blobReader struct {
	pull       *puller
	desc       ocispec.Descriptor
	saved      io.Reader // returns the first savedBytes bytes
	savedBytes int64

	at       int64
	sum      hash.Hash
	buf      []byte
	rest     io.ReadCloser // nil until the saved bytes are read
	progress Progress
}

// openBlob returns a reader for a blob. The first `saved` bytes are read from old.
func (p *puller) openBlob(desc ocispec.Descriptor, old io.Reader, saved int64, progress Progress) *blobReader {
	progress.Size = desc.Size
	return &blobReader{pull: p, desc: desc, saved: old, savedBytes: saved, sum: sha256.New(), progress: progress}
}

// copyTo writes the next n bytes to all writers at the same time. One of them has to add the bytes to r.sum. What has
// arrived before an error is written, too.
func (r *blobReader) copyTo(ctx context.Context, n int64, to ...io.Writer) error {
	for end := r.at + n; r.at < end; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := r.readNext(ctx, end-r.at)
		r.at += int64(len(b))
		r.pull.queue.noteLeft(r.progress.Layer, r.desc.Size-r.at)
		if errors.Is(err, io.EOF) {
			err = fmt.Errorf("%w after %d of %d bytes", io.ErrUnexpectedEOF, r.at, r.desc.Size)
		}
		if err := cmp.Or(writeSideBySide(b, to...), err); err != nil {
			return err
		}
		if r.at-r.progress.Done >= progressEvery && r.at < r.desc.Size {
			r.reportProgress()
		}
	}
	return nil
}

// progressEvery is the number of bytes between two reports of the progress.
const progressEvery = 1 << 20

func (r *blobReader) reportProgress() {
	if r.pull.onProgress != nil {
		r.progress.Done = r.at
		r.pull.onProgress(r.progress)
	}
}

// readNext returns up to limit bytes, which are valid until the next call.
func (r *blobReader) readNext(ctx context.Context, limit int64) (b []byte, err error) {
	if r.at < r.savedBytes {
		return r.readFrom(r.saved, min(limit, r.savedBytes-r.at))
	}
	if r.rest == nil {
		if r.rest, err = r.pull.blobs.openFrom(ctx, r.desc, r.at, readahead.Caller{}); err != nil {
			return nil, err
		}
	}
	b, err = r.readFrom(r.rest, limit)
	r.pull.received.Add(int64(len(b)))
	return b, err
}

func (r *blobReader) readFrom(from io.Reader, limit int64) ([]byte, error) {
	if lender, ok := from.(readahead.Lender); ok {
		return lender.Lend(limit)
	}
	if r.buf == nil {
		r.buf = make([]byte, copyBuffer)
	}
	n, err := io.ReadFull(from, r.buf[:min(copyBuffer, limit)])
	return r.buf[:n], err
}

// verifyDigest checks that the blob was read to its end and has the expected digest.
func (r *blobReader) verifyDigest() error {
	if r.at < r.desc.Size {
		return fmt.Errorf("%w: its files end at %d of %d bytes", errDamaged, r.at, r.desc.Size)
	}
	if got := digest.NewDigest(digest.SHA256, r.sum); got != r.desc.Digest {
		return fmt.Errorf("%w: the bytes that arrived are %s", errDamaged, got)
	}
	r.reportProgress()
	return nil
}

func (r *blobReader) close() {
	if r.rest != nil {
		r.rest.Close()
	}
}

// writeFile reads the content of a file from r, writes it, and adds it to sum, which includes r.sum. The first `saved`
// bytes are in the file already and are not written again. The file is synced before it gets its mode.
func (p *puller) writeFile(ctx context.Context, root *os.Root, file model.TarFile, saved int64, r *blobReader, sum io.Writer) error {
	name := filepath.FromSlash(file.Path)
	if err := r.copyTo(ctx, saved, sum); err != nil {
		return err
	}
	// A read-only file is complete. Windows does not keep the rest of the mode.
	if info, err := root.Lstat(name); err != nil || saved < file.Size || info.Mode()&0o222 != 0 {
		if err := appendToFile(ctx, root, file, saved, r, sum); err != nil {
			return err
		}
		return p.checkChmod(root.Chmod(name, file.Mode()))
	}
	return nil
}

// appendToFile writes the bytes that follow the first `saved` ones, and adds them to sum.
func appendToFile(ctx context.Context, root *os.Root, file model.TarFile, saved int64, r *blobReader, sum io.Writer) error {
	f, err := root.OpenFile(filepath.FromSlash(file.Path), os.O_CREATE|os.O_WRONLY, file.Mode()|0o200)
	if err != nil {
		return err
	}
	if err = f.Truncate(saved); err == nil {
		_, err = f.Seek(saved, io.SeekStart)
	}
	if err == nil {
		pages := hugepage.NewWriter(f, saved)
		err = r.copyTo(ctx, file.Size-saved, pages, sum)
		err = cmp.Or(err, pages.Flush()) // also after an error, for the next Pull
	}
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	return err
}

// copyExactly copies n bytes. It returns an error if r has fewer.
func copyExactly(w io.Writer, r io.Reader, n int64, buf []byte) error {
	// The struct hides the ReadFrom method of files, which would not use buf.
	got, err := io.CopyBuffer(struct{ io.Writer }{w}, io.LimitReader(r, n), buf)
	if err == nil && got < n {
		err = fmt.Errorf("%w after %d of %d bytes", io.ErrUnexpectedEOF, got, n)
	}
	return err
}
