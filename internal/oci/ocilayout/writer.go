package ocilayout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/stream"
)

// layoutFile is the content of the file oci-layout.
const layoutFile = `{"imageLayoutVersion":"` + ocispec.ImageLayoutVersion + `"}`

// Writer adds an image to a layout. If it was stopped, the next one finds the blobs that were complete.
type Writer struct {
	target target
	work   string // the folder for unfinished files
	lock   *disk.WorkFolder
}

// Locked reports whether other Writers are kept out. Some file systems have no locks.
func (w *Writer) Locked() bool { return w.lock.Locked() }

// target is a folder or an archive that is being written.
type target interface {
	// open returns a blob that an earlier Writer has completed, or an error.
	open(desc ocispec.Descriptor) (file, error)
	// write stores a blob, unless fill returns an error. Several goroutines call it, each for other blobs.
	write(desc ocispec.Descriptor, fill func(io.Writer) error) error
	// commit lists the image in index.json, and makes it visible.
	commit() error
	io.Closer
}

// Create starts to write blobs, whose digests must be valid, and entries of index.json. A folder keeps the
// images that have other names. An archive is replaced, and must not have such images. The caller closes the Writer.
func Create(l Location, blobs, entries []ocispec.Descriptor) (w *Writer, err error) {
	w = &Writer{work: filepath.Join(l.Path, folderWork)}
	if err = checkFolder(l.Path); l.Archive {
		w.work, err = l.Path+".partial", checkReplaceable(l, entries)
	}
	if err == nil {
		err = w.lockWork()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", l, err)
	}
	if l.Archive {
		if err := checkReplaceable(l, entries); err != nil { // another Writer may have finished meanwhile
			return nil, errors.Join(fmt.Errorf("%s: %w", l, err), w.lock.Remove())
		}
		w.target, err = newArchiveTarget(l.Path, w.work, blobs, entries)
	} else {
		w.target, err = newFolderTarget(l.Path, w.work, entries)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", l, err), w.lock.Unlock())
	}
	return w, nil
}

func (w *Writer) lockWork() (err error) {
	w.lock, err = disk.LockWorkFolder(w.work, func(dir string) error {
		if err := os.MkdirAll(dir, 0o755); !errors.Is(err, fs.ErrExist) {
			return err
		}
		return os.MkdirAll(dir, 0o755) // another Writer has removed it in the middle of the call
	})
	if errors.Is(err, disk.ErrWorkLocked) {
		return errors.New("another copy writes it: wait for it or stop it")
	}
	return err
}

// Has reports whether the layout has a blob. It reads all of it, so that a second copy repairs a damaged layout.
func (w *Writer) Has(ctx context.Context, desc ocispec.Descriptor) bool {
	f, err := w.target.open(desc)
	if err != nil {
		return false
	}
	return errors.Join(copyVerified(io.Discard, stream.WithContext(ctx, f), desc), f.close()) == nil
}

// Write stores a blob, if content has its digest. Several goroutines may call it, each for other blobs.
func (w *Writer) Write(desc ocispec.Descriptor, content io.Reader) error {
	err := w.target.write(desc, func(to io.Writer) error { return copyVerified(to, content, desc) })
	if errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("%w: free space and copy again to continue, or delete %s", err, w.work)
	}
	return err
}

// ErrDamaged means that the content of a blob does not have its digest.
var ErrDamaged = errors.New("it is damaged where it comes from")

func copyVerified(to io.Writer, from io.Reader, desc ocispec.Descriptor) error {
	sum := desc.Digest.Algorithm().Hash()
	buffer := make([]byte, min(1<<20, desc.Size+1))
	n, err := io.CopyBuffer(io.MultiWriter(to, sum), io.LimitReader(from, desc.Size), buffer)
	if got := digest.NewDigest(desc.Digest.Algorithm(), sum); err == nil && (got != desc.Digest || n != desc.Size) {
		return fmt.Errorf("its %d bytes are %s: %w", n, got, ErrDamaged)
	}
	return err
}

// Commit makes the image visible. The layout must have all its blobs.
func (w *Writer) Commit() error {
	if err := w.target.commit(); err != nil {
		return errors.Join(err, w.lock.Unlock())
	}
	return w.lock.Remove()
}

// Close ends the use of the layout. Without a Commit, the images in it stay as they were.
func (w *Writer) Close() {
	_ = w.target.Close() // commit has synced everything that counts
	_ = w.lock.Unlock()
}
