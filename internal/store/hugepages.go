package store

import (
	"os"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
)

// This file gives the files of blobs pages of 2 MiB (Config.HugePages). Pieces arrive in any order, and are shifted
// by the tar's header, so the writes themselves would make small ones.

// preparePages is called before n bytes are written at `at` of a file with `size` bytes. It also takes the allocation
// of memory out of writeInTurn, so that several CPUs can do that for one file.
//
// A page is prepared only once. If Linux drops it in between, a second time would read it from the disk.
func (s *Store) preparePages(f *openFile, size, at, n int64) {
	f.countPages.Do(func() { f.prepared = make([]atomic.Bool, size/hugepage.Size) })
	for page := at / hugepage.Size; page*hugepage.Size < at+n && page < int64(len(f.prepared)); page++ {
		if !f.prepared[page].Load() {
			s.hugePages.Load(f.File, page*hugepage.Size)
			f.prepared[page].Store(true) // only now, or another writer could make a small page first
		}
	}
}

// probeHugePages lets HasSmallPages answer before the first download.
func (s *Store) probeHugePages() {
	f, err := os.CreateTemp(s.blobsDir, trashPrefix) // after a crash in this function, Open removes it
	if err != nil {
		return // the first download finds it out
	}
	defer os.Remove(f.Name())
	defer f.Close()
	_ = s.hugePages.Probe(f) // the same
}

// HasSmallPages reports whether Linux does not give files the pages that Config.HugePages asks for.
func (s *Store) HasSmallPages() bool { return s.hugePages.Fails() }
