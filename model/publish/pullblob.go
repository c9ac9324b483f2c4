package publish

import (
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

	"github.com/shoal-project/shoal/model"
)

// blobReader reads a whole blob and hashes it. The first bytes come from the disk, where an earlier
// Pull has left them, the others from the registry. Only one goroutine may use it.
type blobReader struct {
	ctx        context.Context // of the pull of this layer: io.Reader has no parameter for it
	pull       *puller
	desc       ocispec.Descriptor
	saved      io.Reader // returns the first savedBytes bytes
	savedBytes int64

	at       int64
	sum      hash.Hash
	rest     io.ReadCloser // nil until the saved bytes are read
	progress Progress
}

// openBlob returns a reader for a blob. The first `saved` bytes are read from old.
func (p *puller) openBlob(ctx context.Context, desc ocispec.Descriptor, old io.Reader, saved int64, progress Progress) *blobReader {
	progress.Size = desc.Size
	return &blobReader{ctx: ctx, pull: p, desc: desc, saved: old, savedBytes: saved, sum: sha256.New(), progress: progress}
}

// Read implements io.Reader.
func (r *blobReader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	if r.at == r.desc.Size {
		return 0, io.EOF
	}
	n, err := r.readNext(b)
	if errors.Is(err, io.EOF) {
		err = nil
		if n == 0 {
			err = fmt.Errorf("%w after %d of %d bytes", io.ErrUnexpectedEOF, r.at, r.desc.Size)
		}
	}
	r.sum.Write(b[:n])
	r.at += int64(n)
	if r.at-r.progress.Done >= progressEvery && r.at < r.desc.Size {
		r.reportProgress()
	}
	return n, err
}

// progressEvery is the number of bytes between two reports of the progress.
const progressEvery = 1 << 20

func (r *blobReader) reportProgress() {
	if r.pull.onProgress != nil {
		r.progress.Done = r.at
		r.pull.onProgress(r.progress)
	}
}

func (r *blobReader) readNext(b []byte) (int, error) {
	if r.at < r.savedBytes {
		return r.saved.Read(b[:min(int64(len(b)), r.savedBytes-r.at)])
	}
	if r.rest == nil {
		var err error
		if r.rest, err = r.pull.blobs.openFrom(r.ctx, r.desc, r.at); err != nil {
			return 0, err
		}
	}
	n, err := r.rest.Read(b)
	r.pull.received.Add(int64(n))
	return n, err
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

// writeFile reads the content of a file from r, writes it, and returns its sha256. The first
// `saved` bytes are in the file already and are not written again. The file is synced before it
// gets its mode.
func (p *puller) writeFile(root *os.Root, file model.TarFile, saved int64, r io.Reader, buf []byte) (digest.Digest, error) {
	name := filepath.FromSlash(file.Path)
	sum := sha256.New()
	if err := copyExactly(sum, r, saved, buf); err != nil {
		return "", err
	}
	// A read-only file is complete. Windows does not keep the rest of the mode.
	if info, err := root.Lstat(name); err != nil || saved < file.Size || info.Mode()&0o222 != 0 {
		if err := appendToFile(root, file, saved, r, sum, buf); err != nil {
			return "", err
		}
		if err := p.checkChmod(root.Chmod(name, file.Mode())); err != nil {
			return "", err
		}
	}
	return digest.NewDigest(digest.SHA256, sum), nil
}

// appendToFile writes the bytes that follow the first `saved` ones, and adds them to sum.
func appendToFile(root *os.Root, file model.TarFile, saved int64, r io.Reader, sum io.Writer, buf []byte) error {
	f, err := root.OpenFile(filepath.FromSlash(file.Path), os.O_CREATE|os.O_WRONLY, file.Mode()|0o200)
	if err != nil {
		return err
	}
	if err = f.Truncate(saved); err == nil {
		_, err = f.Seek(saved, io.SeekStart)
	}
	if err == nil {
		err = copySideBySide(r, file.Size-saved, buf, f, sum)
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
