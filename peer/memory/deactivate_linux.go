package memory

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// deactivate marks the pages of the n bytes at off as the first ones to drop. The kernel drops them only when a process
// needs the space. Pages that a process has mapped do not change. off is a multiple of the page size.
//
// There is no system call for this on a file, only on memory that the caller has mapped.
func deactivate(f *os.File, off, n int64) (err error) {
	if have, err := bytesInMemory(f, off, n); err != nil || have == 0 {
		return err
	}
	m, err := unix.Mmap(int(f.Fd()), off, int(n), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("map %s: %w", f.Name(), err)
	}
	defer func() { err = errors.Join(err, unix.Munmap(m)) }()
	// Without this advice, unmapping would count as another use of the pages.
	if err := unix.Madvise(m, unix.MADV_SEQUENTIAL); err != nil {
		return fmt.Errorf("madvise %s: %w", f.Name(), err)
	}
	pages := make([]byte, (n+pageSize()-1)/pageSize())
	if err := disk.Mincore(m, pages); err != nil {
		return fmt.Errorf("mincore %s: %w", f.Name(), err)
	}
	for first := 0; first < len(pages); first++ {
		last := first
		for last < len(pages) && pages[last]&1 != 0 {
			last++
		}
		if last == first {
			continue
		}
		inMemory := m[int64(first)*pageSize() : min(n, int64(last)*pageSize())]
		if err := populate(inMemory, unix.MADV_POPULATE_READ); err != nil {
			return fmt.Errorf("populate %s: %w", f.Name(), err)
		}
		if err := unix.Madvise(inMemory, unix.MADV_COLD); err != nil { // since Linux 5.4
			return fmt.Errorf("madvise %s: %w", f.Name(), err)
		}
		first = last
	}
	return nil
}

// populate adds the pages of m to this process's page table. Linux before 5.14 does not know the advice
// MADV_POPULATE_READ. On those kernels, populate reads one byte of each page.
func populate(m []byte, advice int) (err error) {
	if err := unix.Madvise(m, advice); !errors.Is(err, unix.EINVAL) {
		return err
	}
	// Another process may truncate the file meanwhile. Reading past its end causes a fault.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			err = unix.EFAULT
		}
	}()
	var sum byte
	for i := int64(0); i < int64(len(m)); i += pageSize() {
		sum += m[i]
	}
	use(sum)
	return nil
}

// use prevents the compiler from removing the code that computes its argument.
//
//go:noinline
func use(byte) {}
