package hugepage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// load causes a page fault in a mapping that asks for huge pages. No system call does that for a file directly.
func load(f *os.File, off int64) outcome {
	// Linux keeps the size of a read-ahead in the descriptor, where another thread could change it.
	own, err := os.Open(fmt.Sprint("/proc/self/fd/", f.Fd()))
	if err != nil {
		return notTried
	}
	defer own.Close()
	page, err := unix.Mmap(int(own.Fd()), off, Size, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return gotSmall
	}
	defer unix.Munmap(page) //nolint:errcheck // it fails only for a wrong address
	small := os.Getpagesize()
	cached := make([]byte, Size/small)
	if disk.Mincore(page, cached) == nil && slices.ContainsFunc(cached, func(b byte) bool { return b&1 != 0 }) {
		return notTried
	}
	err = errors.Join(
		unix.Madvise(page, unix.MADV_HUGEPAGE),
		unix.Madvise(page, unix.MADV_RANDOM), // no read-ahead
		// Unlike an access, this returns an error instead of SIGBUS, and other goroutines can run while it waits.
		unix.Madvise(page[:small], unix.MADV_POPULATE_READ))
	if err != nil || !isMapped(&page[Size-1]) { // one fault maps both ends only if they are in one page
		return gotSmall
	}
	// The first read of the page may start a read-ahead, which would make small pages behind it. Linux leaves that out if
	// the next bytes are in memory, as they are here.
	_, _ = f.ReadAt(cached[:1], off)
	return gotHuge
}

// isMapped reports whether the page table has an entry for an address. See proc_pid_pagemap(5).
func isMapped(b *byte) bool {
	const entrySize, present = 8, 1 << 63
	table, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return false
	}
	defer table.Close()
	var entry [entrySize]byte
	_, err = table.ReadAt(entry[:], int64(uintptr(unsafe.Pointer(b))/uintptr(os.Getpagesize()))*entrySize)
	return err == nil && binary.NativeEndian.Uint64(entry[:])&present != 0
}
