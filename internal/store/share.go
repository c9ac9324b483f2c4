package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/stream"
)

// sharedFile marks a raw blob whose file may be a link to another program's file. The store does
// not write to such a file. It makes a copy first.
const sharedFile = "shared"

// ShareFile replaces the file of a verified raw blob by a link to the file at path, so that the bytes are stored only
// once. The other file belongs to another program, which does not change it. ShareFile does not change it either.
//
// It reports whether the file was replaced. The file is not replaced if path does not exist, has other content, or is
// on another file system, or if a model needs the blob's file.
func (b *Blob) ShareFile(ctx context.Context, path string) (bool, error) {
	if b.layer != nil || !b.key.Root.IsZero() || !b.Verified() || countLinks(b.filePath(0)) != 1 {
		return false, nil
	}
	theirs, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return false, ignoreMissing(err)
	}
	defer theirs.Close()
	info, err := theirs.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() != b.size {
		return false, err
	}
	sum := digest.SHA256.Digester()
	if _, err := io.Copy(sum.Hash(), stream.WithContext(ctx, theirs)); err != nil || sum.Digest() != b.key.Digest {
		return false, err
	}
	b.shareLock.Lock()
	defer b.shareLock.Unlock()
	if err := b.replaceFile(0, func() error { return b.linkSharedFile(path, info) }); err != nil {
		if errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EPERM) || errors.Is(err, unix.EMLINK) {
			return false, nil
		}
		return false, fmt.Errorf("blob %s: share %s: %w", b.key.Digest, path, err)
	}
	return true, b.Sync()
}

// linkSharedFile replaces the file of the blob by a link to the file at path. info describes the
// file whose content was checked.
func (b *Blob) linkSharedFile(path string, info os.FileInfo) error {
	at := b.filePath(0)
	tmp := at + ".share"
	if err := disk.Remove(tmp); err != nil {
		return err
	}
	if err := os.Link(path, tmp); err != nil {
		return err
	}
	linked, err := os.Lstat(tmp)
	if err == nil && !os.SameFile(linked, info) {
		err = errors.New("the file was replaced meanwhile")
	}
	if err == nil {
		err = disk.WriteFile(filepath.Join(b.dir, sharedFile), nil, 0o644) // before the file is replaced, so that unshareFile always copies it
	}
	if err != nil {
		return errors.Join(err, os.Remove(tmp))
	}
	b.shared.Store(true)
	if err := os.Rename(tmp, at); err != nil {
		return errors.Join(err, os.Remove(tmp))
	}
	return disk.SyncDir(b.dir)
}

// Shared reports whether another program has the same file.
func (b *Blob) Shared() bool { return b.shared.Load() && countLinks(b.filePath(0)) > 1 }

// unshareFile makes a copy of the file if another program may have it too. It is called before each
// write.
func (b *Blob) unshareFile() error {
	if !b.shared.Load() {
		return nil
	}
	b.shareLock.Lock()
	defer b.shareLock.Unlock()
	if !b.shared.Load() {
		return nil
	}
	if err := b.replaceFile(0, func() error { return copyResized(b.filePath(0), b.size) }); err != nil {
		return err
	}
	if err := disk.SyncDir(b.dir); err != nil {
		return err
	}
	b.shared.Store(false)
	return os.Remove(filepath.Join(b.dir, sharedFile))
}

// countLinks returns the number of hard links to the file at path, or 0 if it does not exist.
func countLinks(path string) uint64 {
	var st unix.Stat_t
	if unix.Lstat(path, &st) != nil {
		return 0
	}
	return uint64(st.Nlink) //nolint:unconvert // its type depends on the architecture
}
