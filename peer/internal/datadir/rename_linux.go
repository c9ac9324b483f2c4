package datadir

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// openInOneMount opens two folders of one file system so that renameBetween works for them.
//
// Linux renames only within one mount, and each folder that a container gets is a mount of its own. A file handle names
// a folder within its file system, so the first folder can be opened through the mount of the second. That needs
// CAP_DAC_READ_SEARCH (open_by_handle_at(2)). Without it, the folders have to be in one mount already.
func openInOneMount(first, second string) (from, to *os.File, err error) {
	var a, b unix.Stat_t
	if err := errors.Join(unix.Stat(first, &a), unix.Stat(second, &b)); err != nil {
		return nil, nil, fmt.Errorf("stat %s and %s: %w", first, second, err)
	}
	if a.Dev != b.Dev { // the handle would name an unrelated file
		return nil, nil, fmt.Errorf("%s and %s are on different file systems", first, second)
	}
	if to, err = os.Open(second); err != nil {
		return nil, nil, err
	}
	if handle, _, err := unix.NameToHandleAt(unix.AT_FDCWD, first, unix.AT_SYMLINK_FOLLOW); err == nil {
		if fd, err := unix.OpenByHandleAt(int(to.Fd()), handle, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC); err == nil {
			return os.NewFile(uintptr(fd), first), to, nil
		}
	}
	if from, err = os.Open(first); err != nil {
		return nil, nil, errors.Join(err, to.Close())
	}
	return from, to, nil
}

// renameBetween moves an entry of one folder to another folder, and waits until that is on the disk.
func renameBetween(from, to *os.File, name string) error {
	if err := unix.Renameat(int(from.Fd()), name, int(to.Fd()), name); err != nil {
		return fmt.Errorf("move %s from %s to %s: %w", name, from.Name(), to.Name(), err)
	}
	return errors.Join(to.Sync(), from.Sync())
}
