package memory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// File says how much of a file is in memory.
type File struct {
	Path     string `json:"path"`     // relative to the folder; the file's own name if a single file was measured
	Size     int64  `json:"size"`     // bytes
	InMemory int64  `json:"inMemory"` // bytes in the page cache
	id       inode
}

// Sum returns the sums of File.InMemory and File.Size.
func Sum(files []File) (inMemory, size int64) {
	for _, f := range files {
		inMemory += f.InMemory
		size += f.Size
	}
	return inMemory, size
}

// Measure returns how much of the regular files below dir is in memory, in the order of their paths. dir may be a file.
// If a file has several links, only the first one is in the result.
func Measure(ctx context.Context, dir string) ([]File, error) {
	return measureFolders(ctx, []string{dir})
}

func measureFolders(ctx context.Context, dirs []string) ([]File, error) {
	var out []File
	err := eachFile(ctx, dirs, map[inode]bool{}, func(f *os.File, file File) error {
		var err error
		file.InMemory, err = bytesInMemory(f, 0, file.Size)
		out = append(out, file)
		return err
	})
	return out, err
}

// Drop writes the files below dir to the disk, and drops them from the page cache, except for parts that a process has
// mapped. It shows what a cold start costs.
func Drop(ctx context.Context, dir string) error {
	return dropExcept(ctx, []string{dir}, map[inode]bool{})
}

// dropExcept is like Drop, but skips the files in seen.
func dropExcept(ctx context.Context, dirs []string, seen map[inode]bool) error {
	return eachFile(ctx, dirs, seen, func(f *os.File, _ File) error {
		if err := f.Sync(); err != nil {
			return err
		}
		return dropPages(f)
	})
}

// eachFile opens the regular files below dirs, one after another, and calls fn for them. It skips files in seen, and
// adds the others to seen. It follows no symbolic links except for dirs themselves.
func eachFile(ctx context.Context, dirs []string, seen map[inode]bool, fn func(f *os.File, file File) error) error {
	for _, dir := range dirs {
		if err := eachFileBelow(ctx, dir, seen, fn); err != nil {
			return err
		}
	}
	return nil
}

func eachFileBelow(ctx context.Context, dir string, seen map[inode]bool, fn func(f *os.File, file File) error) error {
	top, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	return filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if !d.Type().IsRegular() {
			if path == top && !d.IsDir() {
				return fmt.Errorf("%s is neither a folder nor a file", dir)
			}
			return nil
		}
		name, err := filepath.Rel(top, path)
		if err != nil {
			return err
		}
		if name == "." {
			name = filepath.Base(path)
		}
		return withFile(path, name, seen, fn)
	})
}

// openUnpolled is like os.Open, without the five system calls with which that tries to poll a regular file.
func openUnpolled(path string) (*os.File, error) {
	for {
		fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return nil, &fs.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

// withFile opens a file and calls fn, unless the file is in seen.
func withFile(path, name string, seen map[inode]bool, fn func(f *os.File, file File) error) (err error) {
	f, err := openUnpolled(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it was removed after its folder was read
	}
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	id := inodeOf(info)
	if seen[id] {
		return nil
	}
	seen[id] = true
	if err := fn(f, File{Path: name, Size: info.Size(), id: id}); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
