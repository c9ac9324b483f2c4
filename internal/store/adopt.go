package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/stream"
)

// adoptedFile marks a blob whose files may have been taken over by hard links.
const adoptedFile = "adopted"

// AdoptFile uses a file that is already on this disk, so that its bytes need not be fetched. If the file at path has
// the content of file i of the layer, or of a whole raw blob for i = 0, the store links it into the blob's folder. It
// copies a file that is on another file system. It also copies a file that is not world-readable, because changing the
// mode of a hard link would also expose the original. Executable files are copied too.
//
// It reports whether the file was used. A missing file, a symbolic link, or a file with a different size or content is
// not an error. An adopted file belongs to the store: it becomes read-only when its model is made available. If it is
// damaged later, it is repaired in place.
//
// AdoptFile is called before anything is written to the blob. MarkAdopted must be called after the
// last file.
func (b *Blob) AdoptFile(ctx context.Context, i int, path string) (bool, error) {
	file, want, size := 0, b.key.Digest, b.size
	if b.layer != nil {
		if i < 0 || i >= len(b.layer.Files) {
			return false, fmt.Errorf("blob %s: file %d of %d", b.key.Digest, i, len(b.layer.Files))
		}
		file, want, size = i+1, b.layer.Files[i].SHA256, b.layer.Files[i].Size
	} else if !b.key.Root.IsZero() {
		return false, nil // a blob with piece hashes but no file table cannot adopt a file
	}
	if b.hasMarkedPiece(file) {
		return false, nil
	}
	from, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return false, ignoreMissing(err)
	}
	defer from.Close()
	info, err := from.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() != size {
		return false, err
	}
	sum := digest.SHA256.Digester()
	if _, err := io.Copy(sum.Hash(), stream.WithContext(ctx, from)); err != nil {
		return false, err
	}
	if sum.Digest() != want {
		return false, nil
	}
	if err := b.takeFile(from, info, path, file); err != nil {
		return false, fmt.Errorf("blob %s: adopt %s: %w", b.key.Digest, path, err)
	}
	return true, nil
}

// ignoreMissing returns nil for the errors that mean that there is no such file.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ENXIO) {
		return nil
	}
	return err
}

// hasMarkedPiece reports whether a marked piece has bytes in a file of the blob.
func (b *Blob) hasMarkedPiece(file int) bool {
	for _, e := range b.layout.extents {
		if e.file != file {
			continue
		}
		for i := e.off / b.pieceLength; i*b.pieceLength < e.off+e.size; i++ {
			if b.Have(int(i)) {
				return true
			}
		}
	}
	return false
}

// takeFile replaces a file of the blob by `from`, an open file whose path is `path`.
func (b *Blob) takeFile(from *os.File, info os.FileInfo, path string, file int) error {
	at := b.filePath(file)
	tmp := at + ".adopt"
	if err := disk.Remove(tmp); err != nil {
		return err
	}
	err := error(unix.EPERM)
	// Hard links have one mode, and the same content may be executable in one model and not in another.
	mayBeProgram := b.isProgram(file) || info.Mode().Perm() == 0o555 && countLinks(path) > 1
	if info.Mode()&0o004 != 0 && !mayBeProgram {
		err = os.Link(path, tmp)
	}
	if err == nil {
		var linked os.FileInfo
		linked, err = os.Lstat(tmp)
		if err == nil && !os.SameFile(linked, info) {
			err = errors.New("the file was replaced meanwhile")
		}
		b.markVisible()
		if marker := filepath.Join(b.dir, adoptedFile); err == nil && !exists(marker) {
			err = disk.WriteFileInMemory(marker, nil, 0o644)
		}
	} else if errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EPERM) || errors.Is(err, unix.EMLINK) {
		err = copyFile(tmp, from)
	}
	if err == nil {
		err = os.Chmod(tmp, 0o644) // if pieces of it are wrong, they are written again
	}
	if err != nil {
		os.Remove(tmp)
		return err
	}
	if err := b.replaceFile(file, func() error { return disk.RenameInMemory(tmp, at) }); err != nil {
		os.Remove(tmp)
		return err
	}
	return nil
}

// copyFile copies a file. If the file system supports it, both files share their blocks (reflink).
func copyFile(to string, from *os.File) error {
	if _, err := from.Seek(0, io.SeekStart); err != nil {
		return err
	}
	f, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, from) // uses copy_file_range(2)
	return errors.Join(err, f.Close())
}

// MarkAdopted marks the pieces of the files that AdoptFile has adopted. It computes and writes the headers of the
// layer's tar, and hashes all pieces. Pieces that are wrong stay unmarked, and are fetched.
func (b *Blob) MarkAdopted(ctx context.Context) error {
	defer b.wakeWorker()
	if b.hashes == nil {
		return b.markWholeFile(ctx)
	}
	if b.layer != nil {
		if err := b.layer.Skeleton(func(off int64, p []byte) error {
			_, err := b.writeUnmarked(p, off, b.writeFiles)
			return err
		}); err != nil {
			return err
		}
	}
	return b.checkPieces(ctx, func(i int) bool { return !b.Have(i) }, func(int, bool) {})
}

// markWholeFile marks all pieces of a raw blob if its file has the right digest.
func (b *Blob) markWholeFile(ctx context.Context) error {
	if b.Complete() {
		return nil
	}
	sum := digest.SHA256.Digester()
	_, err := io.Copy(sum.Hash(), stream.WithContext(ctx, io.NewSectionReader(b, 0, b.size)))
	if err != nil || sum.Digest() != b.key.Digest {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.pieces {
		b.setPiece(i, true)
	}
	return b.syncError
}
