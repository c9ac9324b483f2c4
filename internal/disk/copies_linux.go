package disk

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"unsafe"

	"golang.org/x/sys/unix"
)

// CopyReader compares the two copies of a file: on the disk, and in the page cache. The zero value is ready.
type CopyReader struct{ direct []byte }

// ReadAt fills p with what a program would read: cached pages, and the disk's bytes between them. same reports
// whether the disk has all of that. The page cache neither gains nor loses a page. Linux writes dirty pages first.
//
// If the error is errors.ErrUnsupported, the file system cannot do that, and p was read through the page cache.
func (r *CopyReader) ReadAt(path string, p []byte, off int64) (same bool, err error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	page := os.Getpagesize()
	skip := int(off % int64(page)) // O_DIRECT and mmap need whole pages
	start, end := off-int64(skip), skip+len(p)
	if len(r.direct) < end+page {
		r.direct = make([]byte, max(end+2*page, 1<<20)) // Go aligns large allocations to 8 KiB
	}
	n, err := readDirect(f, r.direct[:(end+page-1)/page*page], start)
	if n >= end || errors.Is(err, unix.EIO) { // the cache may have what the disk cannot read
		copy(p, r.direct[skip:])
		same, err = overlayCached(f, p, start, skip)
	} else if err == nil {
		err = io.ErrUnexpectedEOF
	}
	if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENODEV) {
		return same && n >= end, err
	}
	if _, err := io.ReadFull(io.NewSectionReader(f, off, int64(len(p))), p); err != nil {
		return false, err
	}
	return false, fmt.Errorf("%s: O_DIRECT or mmap: %w", path, errors.ErrUnsupported)
}

// readDirect returns EINVAL if the file system has no O_DIRECT, and EIO if the disk cannot read the bytes.
func readDirect(f *os.File, p []byte, off int64) (int, error) {
	var st unix.Statx_t
	_ = unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, &st) // since Linux 6.1
	if st.Mask&unix.STATX_DIOALIGN != 0 && st.Dio_offset_align == 0 {
		return 0, unix.EINVAL // ext4 with data=journal would accept the flag, and ignore it
	}
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err != nil {
		return 0, err
	}
	defer unix.FcntlInt(f.Fd(), unix.F_SETFL, 0) //nolint:errcheck // it was possible to set the flag
	n, err := unix.Pread(int(f.Fd()), p, off)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EILSEQ) { // a bad sector, or a wrong checksum
		err = unix.EIO
	}
	return n, err
}

// overlayCached copies cached pages into p, which begins `skip` bytes after start. It reports whether p had their
// bytes already. It maps the file, because read(2) would load further pages, and count as a use of these.
func overlayCached(f *os.File, p []byte, start int64, skip int) (same bool, err error) {
	m, err := unix.Mmap(int(f.Fd()), start, skip+len(p), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false, err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil { // the file was cut, or a page was evicted and cannot be read
			err = unix.EIO
		}
		err = cmp.Or(err, unix.Munmap(m))
	}()
	page := os.Getpagesize()
	cached := make([]byte, (len(m)+page-1)/page)
	if err := cmp.Or(unix.Madvise(m, unix.MADV_RANDOM), Mincore(m, cached)); err != nil {
		return false, err
	}
	same = true
	for i, state := range cached {
		from, to := max(skip, i*page), min(len(m), (i+1)*page)
		if state&1 != 0 && !bytes.Equal(p[from-skip:to-skip], m[from:to]) {
			copy(p[from-skip:], m[from:to])
			same = false
		}
	}
	return same, nil
}

// Mincore is mincore(2), which x/sys/unix does not have. m is not empty, and pages has a byte for each page of m.
func Mincore(m, pages []byte) error {
	_, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(unsafe.SliceData(m))), uintptr(len(m)), uintptr(unsafe.Pointer(unsafe.SliceData(pages))))
	if errno != 0 {
		return errno
	}
	return nil
}
