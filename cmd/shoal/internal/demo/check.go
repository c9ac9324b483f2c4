//go:build linux

package demo

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/memory"
)

// nodeCheck is the result of comparing a node's files with the original.
type nodeCheck struct {
	files, correct int
	modelBytes     int64   // size of the original files
	diskBytes      int64   // disk usage of the whole folder of the node
	inMemory       float64 // share of the model in the page cache after loadAgain
}

// checkNode compares the model on a node (tree) with the original (files).
func checkNode(ctx context.Context, files, tree, nodeDir string) (nodeCheck, error) {
	var c nodeCheck
	want, err := listFiles(files)
	if err != nil {
		return c, err
	}
	got, err := listFiles(tree)
	if err != nil {
		return c, err
	}
	if !slices.Equal(want, got) {
		return c, fmt.Errorf("%s has the files %q, the model has %q", tree, got, want)
	}
	for _, name := range want {
		if err := ctx.Err(); err != nil {
			return c, err
		}
		a, size, err := sha256Of(filepath.Join(files, name))
		if err != nil {
			return c, err
		}
		b, _, err := sha256Of(filepath.Join(tree, name))
		if err != nil {
			return c, err
		}
		c.files++
		c.modelBytes += size
		if a == b {
			c.correct++
		}
	}
	c.diskBytes, err = diskUsage(nodeDir)
	if err != nil {
		return c, err
	}
	c.inMemory, err = loadAgain(ctx, tree)
	return c, err
}

// loadAgain removes the model from the page cache, as a restart of the machine would, and loads it again. It returns the share
// of the model that is in the page cache afterwards.
func loadAgain(ctx context.Context, tree string) (float64, error) {
	// The peer may still be hashing the files, which brings them back.
	for range (retry.Policy{Tries: 8, Base: 200 * time.Millisecond, Max: 2 * time.Second}).Attempts(ctx) {
		if err := memory.Drop(ctx, tree); err != nil {
			return 0, err
		}
		files, err := memory.Measure(ctx, tree)
		if err != nil {
			return 0, err
		}
		if inMemory, total := memory.Sum(files); inMemory <= total/2 {
			result, err := memory.Load(ctx, tree, memory.Config{})
			return float64(result.InMemory) / float64(max(result.Total, 1)), err
		}
	}
	return 0, fmt.Errorf("%s cannot be removed from the page cache, perhaps because it is on a tmpfs: give --dir on a disk", tree)
}

func listFiles(dir string) ([]string, error) {
	var names []string
	err := filepath.WalkDir(dir, func(p string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			rel, relErr := filepath.Rel(dir, p)
			names, err = append(names, rel), relErr
		}
		return err
	})
	return names, err
}

func sha256Of(name string) (sum string, size int64, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	h := sha256.New()
	size, err = io.Copy(h, f)
	return string(h.Sum(nil)), size, err
}

// diskUsage returns the allocated bytes below dir. A file with several hard links counts once.
func diskUsage(dir string) (int64, error) {
	seen := map[uint64]bool{}
	var sum int64
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if path != dir && errors.Is(err, fs.ErrNotExist) { // the node has just renamed a temporary file
			return nil
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && !seen[st.Ino] {
			seen[st.Ino] = true
			sum += st.Blocks * 512
		}
		return nil
	})
	return sum, err
}

func dirSize(dir string) (int64, error) {
	sum, err := disk.BytesBelow(dir)
	if err == nil && sum == 0 {
		err = fmt.Errorf("--model: the files of %s are empty", dir)
	}
	return sum, err
}

// checkSpace returns an error if the disk of dir has less than need bytes free.
func checkSpace(dir string, need int64) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return err
	}
	if free := int64(st.Bavail) * st.Bsize; free < need {
		return fmt.Errorf("%s has %s free, but the demo needs %s: reduce --size or --nodes, or give another --dir",
			dir, units.BytesSize(float64(free)), units.BytesSize(float64(need)))
	}
	return nil
}
