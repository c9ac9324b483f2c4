package disktest

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest/internal/behaviour"
)

// Flip inverts a byte of a file on the disk, and not in the page cache. A second call restores it. It ends other faults.
func (d *Disk) Flip(path string, off int64) error {
	const fibmap, blockSize = 1, 4096 // FIBMAP of linux/fs.h turns a block of a file into one of its disk
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Sync(); err != nil {
		return err
	}
	block := int32(off / blockSize)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fibmap, uintptr(unsafe.Pointer(&block))); errno != 0 || block == 0 {
		return fmt.Errorf("%s has no block at %d: %w", path, off, errno)
	}
	return d.send(behaviour.Behaviour{Rate: d.cfg.Rate, Flip: int64(block)*blockSize + off%blockSize})
}
