package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// This file measures how fast an engine gets its weights out of the page cache. It needs no GPU.

const (
	// stagingBytes stands in for the buffer through which CUDA copies memory that is not pinned.
	stagingBytes = 4 << 20
	// partBytes is what a thread of a streaming loader reads at once.
	partBytes = 32 << 20
	// loadPairs is how often two copies are loaded in turns.
	loadPairs = 15
)

// loader reads a file as an engine does, into one buffer for each CPU.
type loader func(f *os.File, size int64, buffers [][]byte) error

// loadMapped is vLLM's default: it maps the file, and copies its bytes in order.
func loadMapped(f *os.File, size int64, buffers [][]byte) error {
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(size), unix.PROT_READ, unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	for part := range slices.Chunk(mapped, stagingBytes) {
		copy(buffers[0], part)
	}
	return unix.Munmap(mapped)
}

// loadWithThreads reads with a thread for each CPU, as streaming loaders do.
func loadWithThreads(f *os.File, size int64, buffers [][]byte) error {
	var group errgroup.Group
	for k, buf := range buffers {
		group.Go(func() error {
			for off := int64(k) * partBytes; off < size; off += int64(len(buffers)) * partBytes {
				if _, err := f.ReadAt(buf[:min(partBytes, size-off)], off); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// engine loads copies of a model.
type engine struct {
	model   *modelImage
	best    string // a folder with a copy in huge pages
	buffers [][]byte
}

// eachFile calls use for the files of the model in a folder.
func (e engine) eachFile(dir string, use func(f *os.File, size int64) error) error {
	for name := range e.model.sums {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		size, err := f.Seek(0, io.SeekEnd)
		if err == nil {
			err = use(f, size)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (e engine) timeLoad(dir string, load loader) (seconds float64, err error) {
	began := time.Now()
	err = e.eachFile(dir, func(f *os.File, size int64) error { return load(f, size, e.buffers) })
	return time.Since(began).Seconds(), err
}

// compare loads the copy in dir and the best one in turns. It returns the median ratio, and the best one's median time.
func (e engine) compare(dir string, load loader) (ratio, bestSeconds float64, err error) {
	var ratios, times []float64
	for range loadPairs {
		own, ownErr := e.timeLoad(dir, load)
		best, err := e.timeLoad(e.best, load)
		if err := errors.Join(ownErr, err); err != nil {
			return 0, 0, err
		}
		ratios, times = append(ratios, own/best), append(times, best)
	}
	slices.Sort(ratios)
	slices.Sort(times)
	return ratios[loadPairs/2], times[loadPairs/2], nil
}

// describe adds the figures of a copy that is on the disk and in memory. It returns the time of a mapped load of the best one.
func (e engine) describe(got figures, name, dir string) (bestSeconds float64, err error) {
	var errs [3]error
	got[name], bestSeconds, errs[0] = e.compare(dir, loadMapped)
	got[name+"_threads"], _, errs[1] = e.compare(dir, loadWithThreads)
	errs[2] = e.eachFile(dir, func(f *os.File, _ int64) error {
		huge, err := disktest.HugeBytes(f.Name())
		got[name+"_huge"] += float64(huge) / float64(e.model.size)
		return err
	})
	return bestSeconds, errors.Join(errs[:]...)
}

// writeBest makes the best copy, and syncs it.
func (e engine) writeBest() error {
	if err := os.Mkdir(e.best, 0o755); err != nil {
		return err
	}
	return e.eachFile(e.model.dir, func(f *os.File, size int64) error {
		to, err := os.Create(filepath.Join(e.best, filepath.Base(f.Name())))
		if err != nil {
			return err
		}
		// The struct hides the ReadFrom method of the file, which would choose the length of the writes.
		_, err = io.CopyBuffer(struct{ io.Writer }{to}, io.NewSectionReader(f, 0, size), e.buffers[0][:hugepage.Size])
		return errors.Join(err, to.Sync(), to.Close())
	})
}

func (r *region) compareLoad(ctx context.Context) (_ figures, err error) {
	m, err := r.pushed(ctx, shape{r.size, 2})
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(r.flags.diskDir, dirPrefix)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.reset(ctx), sample.Remove(dir)) }()
	e := engine{model: m, best: filepath.Join(dir, "best")}
	for range runtime.GOMAXPROCS(0) {
		e.buffers = append(e.buffers, slices.Repeat([]byte{1}, partBytes)) // no load should pay for its first use
	}
	if err := e.writeBest(); err != nil {
		return nil, err
	}
	own, err := r.deliverForLoad(ctx, m, dir)
	if err != nil {
		return nil, err
	}
	fresh, err := e.timeLoad(own, loadMapped)
	if err != nil {
		return nil, err
	}
	unix.Sync()
	got := figures{}
	best, err := e.describe(got, "delivered", own)
	if err != nil {
		return nil, err
	}
	got["fresh"] = fresh / best
	err = e.eachFile(own, func(f *os.File, _ int64) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) })
	if err != nil {
		return nil, err
	}
	preload, err := r.timed(ctx, r.shoal, "memory", "load", own)
	if err != nil {
		return nil, err
	}
	got["preload_mb_s"] = float64(m.size) / 1e6 / preload.seconds
	_, err = e.describe(got, "preloaded", own)
	return got, err
}

// deliverForLoad returns a node's folder of the model as soon as that appears. Half of its pieces come from a neighbour, so
// they arrive in any order.
func (r *region) deliverForLoad(ctx context.Context, m *modelImage, below string) (string, error) {
	if err := r.startMirror(ctx, r.registry); err != nil {
		return "", err
	}
	for _, dir := range []string{filepath.Join(below, "node"), ""} {
		if _, err := r.startNode(ctx, nodeOptions{dir: dir}); err != nil {
			return "", err
		}
	}
	if err := r.wantEverywhere(ctx, m); err != nil {
		return "", err
	}
	for _, n := range r.Nodes { // the neighbour should not take the CPUs during the first load
		if _, err := awaitModel(ctx, n, m); err != nil {
			return "", err
		}
	}
	return filepath.EvalSymlinks(r.Nodes[0].ModelDir(m.name))
}
