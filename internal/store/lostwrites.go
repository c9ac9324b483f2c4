package store

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// This file handles writes that the disk fails after the kernel has accepted them.
//
// Linux then counts the pages as written (fsync(2), "EIO"). The file reads right until they leave the page
// cache, and the next fsync succeeds. So hashing proves nothing. The store removes the file from its blob, and
// fetches it again. Pods keep the old file until their folder is repaired.

// distrustFor is how long models wait for the disk after it has lost a write. Otherwise a broken disk would
// start Pods again and again on files that it is about to lose.
const distrustFor = time.Hour

// problemOfLostWrite is the DamageError.Problem of such a file.
const problemOfLostWrite = "could not be written to the disk"

func (s *Store) distrustDisk() { s.lostWrite.Store(new(time.Now())) }

func (s *Store) isDiskDistrusted() bool {
	at := s.lostWrite.Load()
	return at != nil && time.Since(*at) < distrustFor
}

// lostFiles are the files of a blob that have lost writes, and are not removed yet.
type lostFiles struct {
	mu    sync.Mutex
	paths map[string]bool
	err   error // the first one
}

func (l *lostFiles) add(path string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.paths == nil {
		l.paths = map[string]bool{}
	}
	l.paths[path], l.err = true, cmp.Or(l.err, err)
}

func (l *lostFiles) has(path string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.paths[path]
}

// cause returns nil if there are no such files.
func (l *lostFiles) cause() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *lostFiles) remove() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for path := range l.paths {
		if err := ignoreMissing(os.Remove(path)); err != nil {
			return err
		}
	}
	l.paths, l.err = nil, nil
	return nil
}

// Failed returns a channel that is closed when the disk has lost writes to the blob. Their pieces are not
// marked any more. All users must close the blob, and can then create it again.
func (b *Blob) Failed() <-chan struct{} { return b.failed }

// Err returns why Failed is closed, or nil.
func (b *Blob) Err() error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.syncError
}

// giveUp removes a file that has lost a write. It does so at once, because a restart would not learn of the error.
func (b *Blob) giveUp(path string, cause error) {
	b.entry.lost.add(path, cause)
	_ = errors.Join(b.removeRawState(), os.Remove(path)) // loadBlob tries again
}

// removeRawState is called before a raw blob gets a new file. Its old marks would be trusted in that file.
func (b *Blob) removeRawState() error {
	if b.hashes != nil {
		return nil
	}
	return ignoreMissing(os.Remove(filepath.Join(b.dir, stateFile)))
}

// markLostFiles makes the unpacked files of a model writable for their owner. No release takes a file with another
// mode over into the repaired folder, whatever its pages in memory say.
func (s *Store) markLostFiles(r modelRecord) error {
	return s.eachOwnEntry(r, func(path string, is fileStat) error {
		if is.kind() != unix.S_IFREG {
			return nil
		}
		return os.Chmod(path, fs.FileMode(is.mode).Perm()|0o200)
	})
}

// fail unmarks the files that have lost writes, and returns the error for Err. b.syncLock is held.
func (b *Blob) fail(cause error) error {
	s, e := b.store, b.entry
	s.distrustDisk()
	isLost := func(file int) bool { return e.lost.has(b.filePath(file)) }
	damage := layerDamage(b.key, problemOfLostWrite)
	for file := range b.layout.files {
		if name := b.pathInModel(file); name != "" && isLost(file) {
			damage = &DamageError{File: name, Problem: problemOfLostWrite}
			break
		}
	}
	e.lastDamage.Store(damage)
	err := fmt.Errorf("blob %s: %w; check the disk", b.key.Digest, cause)
	b.mu.Lock()
	b.syncError, b.unsyncedBytes = err, 0
	for i := range b.pieces {
		if slices.ContainsFunc(b.filesOf(i), isLost) {
			b.setPiece(i, false)
		}
	}
	b.notifyChange()
	b.mu.Unlock()
	_ = e.lost.remove() // loadBlob tries again
	s.openFiles.closeBelow(b.dir)
	s.mu.Lock()
	e.complete, e.verified, e.allocatedBytes = false, false, b.HeldBytes()
	s.mu.Unlock()
	close(b.failed)
	return err
}
