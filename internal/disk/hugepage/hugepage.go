// Package hugepage brings files into the page cache in pages of 2 MiB. An engine that maps such a file needs one page
// fault for each 2 MiB, and loads it much faster. The store, the preload and shoal pull call it.
//
// Linux makes a page as large as the write or read that first needs it, and never merges pages. So a file that is written
// in order needs only a Writer. A file that is written in any order, or read from the disk, needs a Loader.
//
// Neither changes a file's content, or what is written to the disk. Where Linux has no such pages, files get small ones.
package hugepage

import (
	"os"
	"sync/atomic"
)

// Size is the length of a huge page in bytes, on machines whose small pages have 4 KiB.
const Size = 2 << 20

const (
	// After maxFailures in a row, a Loader tries only one page in retryEvery. Each failure costs the clearing of 512 small
	// pages, or a search for free memory that is in one piece.
	maxFailures, retryEvery = 4, 64
)

// outcome is the result of an attempt to get a huge page.
type outcome int

const (
	gotHuge outcome = iota
	gotSmall
	notTried // the file cannot be opened, or some of the bytes are in memory already
)

// Loader makes huge pages on one file system. It stops trying while that fails. The zero value is usable, also by several
// goroutines.
type Loader struct {
	failures atomic.Int64 // since the last success, with the pages that were not tried
}

// Load brings the Size bytes of f at off into the page cache, and reports whether they have become one page. off is a multiple
// of Size, and the file has all these bytes. A hole is filled with zeros in memory, and stays a hole on the disk.
func (l *Loader) Load(f *os.File, off int64) bool {
	return l.attempt(func() outcome { return load(f, off) })
}

func (l *Loader) attempt(load func() outcome) bool {
	if l.Fails() && l.failures.Add(1)%retryEvery != 0 {
		return false
	}
	got := load()
	switch {
	case got == gotHuge:
		l.failures.Store(0)
	case got == gotSmall && !l.Fails():
		l.failures.Add(1)
	}
	return got == gotHuge
}

// Fails reports whether the last attempts have all given small pages.
func (l *Loader) Fails() bool { return l.failures.Load() >= maxFailures }

// Probe makes the first attempts, so that Fails has an answer. It lengthens the empty file f, but writes nothing.
func (l *Loader) Probe(f *os.File) error {
	if err := f.Truncate(maxFailures * Size); err != nil {
		return err
	}
	for i := range int64(maxFailures) {
		if l.Load(f, i*Size) {
			break
		}
	}
	return nil
}
