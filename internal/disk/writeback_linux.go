package disk

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// StartWriting makes the kernel write the changed pages among n bytes of f at off. Only an fsync makes them
// durable, but it then has little left to do.
func StartWriting(f *os.File, off, n int64) error {
	return syncRange(f, off, n, unix.SYNC_FILE_RANGE_WRITE)
}

// AwaitWriting waits for the writes that StartWriting has begun. Linux reports a failed write only once, so
// an fsync succeeds after an error of AwaitWriting.
func AwaitWriting(f *os.File, off, n int64) error {
	return syncRange(f, off, n, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
}

func syncRange(f *os.File, off, n int64, flags int) error {
	err := unix.SyncFileRange(int(f.Fd()), off, n, flags)
	if err == nil || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINTR) {
		return nil // a sandbox may lack the call: the fsync does all the work
	}
	return &fs.PathError{Op: "write", Path: f.Name(), Err: err}
}

// RenameInMemory is os.Rename for a file. ext4 begins to write a file that replaces another one
// (auto_da_alloc in ext4(5)), which waits if the disk's queue is full. It does not do so for an exchange.
func RenameInMemory(from, to string) error {
	if old, err := os.Lstat(to); err != nil || !old.Mode().IsRegular() ||
		unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE) != nil {
		return os.Rename(from, to)
	}
	return os.Remove(from)
}
