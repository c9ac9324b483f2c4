package memory

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// span is a part of a file: n bytes at off.
type span struct{ off, n int64 }

// bytesInMemory returns how many of the n bytes at off are in the page cache, rounded up to pages.
func bytesInMemory(f *os.File, off, n int64) (int64, error) {
	if n <= 0 {
		return 0, nil
	}
	var stat unix.Cachestat_t
	err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{Off: uint64(off), Len: uint64(n)}, &stat, 0)
	switch {
	case err == nil && (stat.Cache > 0 || !isOverlay(f)):
		return min(int64(stat.Cache)*pageSize(), n), nil
	case err == nil: // cachestat counts the pages of the overlay's own inode, which has none
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EOPNOTSUPP): // Linux before 6.5, and hugetlbfs
	case errors.Is(err, unix.EPERM): // a seccomp filter that does not know the call, or a file of another user
		if mincoreLies(f) {
			return 0, fmt.Errorf("%s: only its owner, and users who may write it, can see what is in memory: %w", f.Name(), err)
		}
	default:
		return 0, fmt.Errorf("cachestat %s: %w", f.Name(), err)
	}
	missing, err := missingSpans(f, off, n)
	for _, s := range missing {
		n -= s.n
	}
	return n, err
}

func isOverlay(f *os.File) bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &fs) == nil && fs.Type == unix.OVERLAYFS_SUPER_MAGIC
}

// mincoreLies reports whether mincore claims that all pages of the file are in memory, as it does for users who may not
// write the file. It asks for a page that no file has.
func mincoreLies(f *os.File) bool {
	pages, err := mapAndMincore(f, 1<<50, pageSize())
	return err == nil && pages[0]&1 != 0
}

// missingSpans returns the parts of the n bytes at off that are not in the page cache. off is a multiple of the page
// size.
func missingSpans(f *os.File, off, n int64) ([]span, error) {
	pages, err := mapAndMincore(f, off, n)
	if err != nil {
		return nil, err
	}
	var out []span
	page := pageSize()
	for i, p := range pages {
		if p&1 != 0 {
			continue
		}
		at := off + int64(i)*page
		length := min(page, off+n-at)
		if last := len(out) - 1; last >= 0 && out[last].off+out[last].n == at {
			out[last].n += length
			continue
		}
		out = append(out, span{at, length})
	}
	return out, nil
}

// mapAndMincore returns a byte for each page. Bit 0 is set if the page is in memory. Since Linux 5.2, that is correct
// only for users who may write the file.
func mapAndMincore(f *os.File, off, n int64) ([]byte, error) {
	m, err := unix.Mmap(int(f.Fd()), off, int(n), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", f.Name(), err)
	}
	pages := make([]byte, (n+pageSize()-1)/pageSize())
	err = disk.Mincore(m, pages)
	return pages, errors.Join(err, unix.Munmap(m))
}

// dropPages drops the file from the page cache, except for pages that a process has mapped or that are not on the disk
// yet.
func dropPages(f *os.File) error {
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// stopReadAhead makes each read of the descriptor fetch only its own bytes.
func stopReadAhead(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM) }

func pageSize() int64 { return int64(os.Getpagesize()) }
