//go:build unix

package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Free returns how many bytes an unprivileged process can still write to the file system of dir.
func Free(dir string) (int64, error) {
	_, free, err := Capacity(dir)
	return free, err
}

// Capacity returns the size of the file system of dir in bytes, and the result of Free.
func Capacity(dir string) (size, free int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("free space of %s: %w", dir, err)
	}
	block := int64(st.Bsize) //nolint:unconvert // the types differ between platforms
	return int64(st.Blocks) * block, int64(st.Bavail) * block, nil
}

// SyncDir makes sure that the names of the files in dir survive a power failure.
func SyncDir(dir string) error { return SyncFile(dir) }

// SyncFile makes sure that the content of a file survives a power failure.
func SyncFile(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// isPrivate reports whether a file or folder belongs to this user, and nobody else can write to it.
func isPrivate(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Geteuid() && info.Mode().Perm()&0o022 == 0
}
