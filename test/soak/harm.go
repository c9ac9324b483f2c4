package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"
)

// flip changes a byte on a daemon's disk. If the disk has no suitable file yet, it waits for one.
func (s *soak) flip(ctx context.Context, d *daemon, f fault) error {
	r := rand.New(rand.NewPCG(uint64(f.pick), 0)) //nolint:gosec // not negative
	for {
		files, err := listFiles(filepath.Join(d.disk, "shoal"), r.IntN(2) == 0)
		if err != nil {
			return err
		}
		if len(files) > 0 {
			at := files[r.IntN(len(files))]
			inode, err := flipByte(at, r, func(inode uint64) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.flipped[inode] = at
			})
			if err == nil {
				s.log("flipped a byte of %s (inode %d)", at, inode)
				return nil
			}
			if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOSPC) {
				return err
			}
		}
		if !pause(ctx, 100*time.Millisecond) {
			return nil
		}
	}
}

// listFiles returns files below dir: either those with the content of blobs, or those with metadata.
func listFiles(dir string, data bool) (files []string, err error) {
	err = filepath.WalkDir(dir, func(p string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // removed meanwhile
		}
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		holdsData := e.Name() == "data" || e.Name() == "skeleton" || filepath.Base(filepath.Dir(p)) == "files"
		inTree := strings.Contains(p, "/models/") // a link to one of those
		if holdsData == data && !inTree {
			files = append(files, p)
		}
		return nil
	})
	return files, err
}

// flipByte inverts a byte of a file, and keeps the modification time, as a failing disk does. It calls tell before the
// change.
func flipByte(name string, r *rand.Rand, tell func(inode uint64)) (inode uint64, err error) {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	if info.Size() == 0 {
		return 0, fmt.Errorf("%s is empty: %w", name, fs.ErrNotExist)
	}
	inode = info.Sys().(*syscall.Stat_t).Ino
	at := r.Int64N(info.Size())
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		return 0, err
	}
	tell(inode)
	b[0] = ^b[0]
	if _, err := f.WriteAt(b, at); err != nil {
		return 0, err
	}
	return inode, os.Chtimes(name, time.Time{}, info.ModTime())
}

// isFlipped reports whether a byte of a blob was flipped on a node's disk, and the file was not found correct since.
func (s *soak) isFlipped(n *daemon, d digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, file := range s.flipped {
		if strings.HasPrefix(file, n.disk+"/") && strings.Contains(file, d.Encoded()) {
			return true
		}
	}
	return false
}
