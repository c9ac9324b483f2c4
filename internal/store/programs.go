package store

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Linux does not run a file that is open for writing, and does not open a running program for
// writing. Both fail with "text file busy" (ETXTBSY).

// isProgram reports whether a file of the blob is executable in its model.
func (b *Blob) isProgram(file int) bool {
	return b.layer != nil && file != skeletonFile && b.layer.Files[file-1].Executable
}

// openFile opens a file of the blob. The caller must release it with the store's fileCache. A
// program stays out of that cache, so that Pods can run it.
func (b *Blob) openFile(file int, write bool) (*openFile, error) {
	path := b.filePath(file)
	if !b.isProgram(file) {
		return b.store.openFiles.open(path, write)
	}
	open := os.Open
	if write {
		b.shareLock.Lock() // two writers must not make a copy each
		defer b.shareLock.Unlock()
		open = func(string) (*os.File, error) { return b.openProgramWritable(file) }
	}
	f, err := open(path)
	if err != nil {
		return nil, err
	}
	return &openFile{File: f, path: path, writable: write, users: 1, gone: true}, nil
}

// openProgramWritable opens a program for writing. If it is running, the blob gets a copy, which
// MakeAvailable links into the model's folder after the repair.
func (b *Blob) openProgramWritable(file int) (*os.File, error) {
	path := b.filePath(file)
	if f, err := openWritable(path); !errors.Is(err, unix.ETXTBSY) {
		return f, err
	}
	err := b.replaceFile(file, func() error { return copyResized(path, b.layout.files[file].size) })
	if err != nil {
		return nil, err
	}
	return openWritable(path)
}
