package store

import (
	"io/fs"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// fileStat is what one stat call says about a file.
type fileStat struct {
	inode    inode
	size     int64
	modified int64  // in nanoseconds
	mode     uint32 // type and permissions, as in stat(2)
}

func statOf(st *unix.Stat_t) fileStat {
	return fileStat{inodeOf(st), st.Size, st.Mtim.Nano(), uint32(st.Mode)} //nolint:unconvert // Mode is narrower on other systems
}

// statPath does not follow a symbolic link.
func statPath(path string) (fileStat, error) {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return fileStat{}, &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	return statOf(&st), nil
}

func statOpen(f *os.File) (fileStat, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return fileStat{}, &fs.PathError{Op: "fstat", Path: f.Name(), Err: err}
	}
	return statOf(&st), nil
}

func (s fileStat) kind() uint32 { return s.mode & unix.S_IFMT }

// isAsBefore reports whether s is the same file as before, and was not written. The change time would say more, but each
// new hard link and each SELinux label changes it too.
func (s fileStat) isAsBefore(before fileStat) bool {
	return s.inode == before.inode && s.size == before.size && s.modified == before.modified
}

// trust says whether only the store has written a file since its pieces were verified.
type trust uint8

const (
	trusted   trust = iota
	suspect         // something else has written it
	verifying       // it was suspect, and is being hashed
)

// fileWatch tells the store's own changes of a blob's file from those of other programs. It looks at the file before and
// after the store writes. Otherwise the store's next write would hide a change, because it sets the modification time.
type fileWatch struct {
	mu      sync.Mutex
	writers int
	known   fileStat // as the store left the file
	trust   trust
}

// during calls change, which writes or replaces the file that stat describes.
func (w *fileWatch) during(stat func() (fileStat, error), change func() error) error {
	w.mu.Lock()
	if w.writers == 0 && !w.matches(stat) {
		w.trust = suspect
	}
	w.writers++
	w.mu.Unlock()
	err := change()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.writers--; w.writers == 0 {
		w.known, _ = stat() // after an error, no file matches
	}
	return err
}

// matches reports whether the file is as the store left it. w.mu is held.
func (w *fileWatch) matches(stat func() (fileStat, error)) bool {
	now, err := stat()
	return err == nil && now.isAsBefore(w.known)
}

// isChanged reports whether the file has to be hashed before its pieces can be trusted.
func (w *fileWatch) isChanged(stat func() (fileStat, error)) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.trust != trusted || w.writers == 0 && !w.matches(stat)
}

// reset takes the file as it is now.
func (w *fileWatch) reset(now fileStat, t trust) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.known, w.trust = now, t
}

// endVerifying trusts the file, unless it has become suspect again.
func (w *fileWatch) endVerifying() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.trust == verifying {
		w.trust = trusted
	}
}

// stamp returns the modification time for the state file. It is 0 for a file that has to be hashed after a restart.
func (w *fileWatch) stamp() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.trust != trusted {
		return 0
	}
	return w.known.modified
}

func (w *fileWatch) inode() inode {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.known.inode
}

func (b *Blob) statter(file int) func() (fileStat, error) {
	return func() (fileStat, error) { return statPath(b.filePath(file)) }
}

// replaceFile calls replace, which puts another file with the same content in the place of a file of the blob.
func (b *Blob) replaceFile(file int, replace func() error) error {
	err := b.watches[file].during(b.statter(file), func() error {
		defer b.store.openFiles.closeBelow(b.dir)
		return replace()
	})
	b.markDirty(file)
	return err
}

// markDirty makes the next Sync write the file with its name and modification time to the disk.
func (b *Blob) markDirty(file int) {
	b.namesSynced.Store(false)
	b.dirty[file].Store(true)
	b.mu.Lock()
	b.changed = true
	b.mu.Unlock()
	b.wakeWorker()
}

// changedFiles returns the files that something other than the store has written, replaced or removed.
func (b *Blob) changedFiles() (files []int) {
	for i := range b.watches {
		if b.watches[i].isChanged(b.statter(i)) {
			files = append(files, i)
		}
	}
	return files
}

// ModifiedOnDisk reports whether something other than the store has written, replaced or removed a file of the blob. It
// reads no content. VerifyChanged finds out whether pieces are wrong.
func (b *Blob) ModifiedOnDisk() bool { return len(b.changedFiles()) > 0 }
