package memory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"

	"github.com/docker/go-units"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
)

// Config says how much Load reads, and how fast. The zero value reads as much as memory has room for.
type Config struct {
	// Budget is how many bytes of the files may be in memory. 0 means no limit.
	Budget int64
	// Reserve is how many bytes of memory stay available to other processes. 0 means DefaultReserve.
	Reserve int64
	// Others is how many bytes of other files are in memory and have to stay there.
	Others int64
	// Parallel is how many reads run at once. 0 means 4, which a local NVMe disk needs for its full speed. This does no
	// harm on a network disk.
	Parallel int
	// Wait is called before n bytes are read from the disk. It may delay the read. nil means no delay.
	Wait func(ctx context.Context, n int) error
	// Progress is called with the number of bytes that have become available in memory. Several goroutines call it. nil
	// does nothing.
	Progress func(n int64)
}

const (
	// DefaultReserve is the Keeper's distance from the kubelet's thresholds. Processes can allocate a few hundred MiB in
	// the second that the Keeper needs to react. On large nodes, it reacts earlier (marginShare).
	DefaultReserve = 1 << 30
	// spanSize is how many bytes of a file are checked at once. With 16 MiB, the system calls cost almost nothing, and
	// disk reads are long and sequential.
	spanSize = 16 << 20
	// readSize is the size of one read. Load's buffers take up to Parallel times this size in total.
	readSize = hugepage.Size
)

// Result is the outcome of Load.
type Result struct {
	Files    []File
	InMemory int64 // bytes, measured at the end
	Total    int64 // bytes
	Read     int64 // bytes that were read because they were missing
	// Stopped is a sentence that says why InMemory is less than Total. It is "" if all files are in memory.
	Stopped string
}

// Load reads the missing parts of the files below dir into the page cache, in the order of their paths. It stops early
// if the budget is used up or if memory has no room for more. Neither is an error.
func Load(ctx context.Context, dir string, cfg Config) (Result, error) {
	return loadFolders(ctx, []string{dir}, cfg, Thresholds{})
}

func loadFolders(ctx context.Context, dirs []string, cfg Config, t Thresholds) (Result, error) {
	before, err := measureFolders(ctx, dirs)
	if err != nil {
		return Result{}, err
	}
	had, total := Sum(before)
	if cfg.Reserve <= 0 {
		cfg.Reserve = DefaultReserve
	}
	if cfg.Budget <= 0 {
		cfg.Budget = total
	}
	l := &loader{cfg: cfg, thresholds: t, had: had}
	l.left.Store(cfg.Budget - had)
	if cfg.Progress != nil {
		cfg.Progress(min(had, total))
	}
	stopped := eachFile(ctx, dirs, map[inode]bool{}, func(f *os.File, file File) error { return l.loadFile(ctx, f, file.Size) })
	if stopped != nil && !errors.Is(stopped, errBudget) && !errors.Is(stopped, errNoRoom) {
		return Result{}, stopped
	}
	out := Result{Read: l.read.Load()}
	if out.Files, err = measureFolders(ctx, dirs); err != nil {
		return out, err
	}
	out.InMemory, out.Total = Sum(out.Files)
	switch {
	case out.InMemory >= out.Total:
	case errors.Is(stopped, errBudget):
		out.Stopped = fmt.Sprintf("the budget of %s is used up", units.BytesSize(float64(cfg.Budget)))
	case errors.Is(stopped, errNoRoom):
		out.Stopped = fmt.Sprintf("memory has no room for more if %s stay available to other processes", units.BytesSize(float64(cfg.Reserve+t.Node)))
	default:
		out.Stopped = "the kernel has dropped pages again, because other processes need the memory"
	}
	return out, nil
}

var (
	errBudget = errors.New("the budget is used up")
	errNoRoom = errors.New("memory has no room for more")
)

// loader is one call of Load.
type loader struct {
	cfg        Config
	thresholds Thresholds
	had        int64        // bytes that were in memory before
	left       atomic.Int64 // bytes of the budget
	read       atomic.Int64
	hugePages  hugepage.Loader
	buffers    sync.Pool
}

// loadFile reads the missing parts of a file, several spans at once.
func (l *loader) loadFile(ctx context.Context, f *os.File, size int64) error {
	parallel := l.cfg.Parallel
	if parallel <= 0 {
		parallel = 4
	}
	stopReadAhead(f) // it would put small pages into the places of the next huge ones
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for off := int64(0); off < size && ctx.Err() == nil; off += spanSize {
		group.Go(func() error { return l.loadSpan(ctx, f, off, min(spanSize, size-off)) })
	}
	return group.Wait()
}

// loadSpan reads what is missing of the n bytes at off.
func (l *loader) loadSpan(ctx context.Context, f *os.File, off, n int64) error {
	have, err := bytesInMemory(f, off, n)
	if err != nil || have == n {
		return err
	}
	// Other processes may have taken memory since the last span.
	now, err := readLimits()
	if err != nil {
		return err
	}
	if now.above(l.thresholds).room(l.cfg.Others+l.had+l.read.Load(), l.cfg.Reserve) < n-have {
		return errNoRoom
	}
	missing := []span{{off, n}}
	if have > 0 {
		if missing, err = missingSpans(f, off, n); err != nil {
			return err
		}
	}
	for _, s := range missing {
		for at := s.off; at < s.off+s.n; {
			got, err := l.readAt(ctx, f, at, min(readSize-at%readSize, s.off+s.n-at))
			if err != nil || got == 0 {
				return err
			}
			at += got
		}
	}
	return nil
}

// readAt reads n bytes at off, so that they are in the page cache. It returns 0 if the file has become shorter.
func (l *loader) readAt(ctx context.Context, f *os.File, off, n int64) (int64, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if l.left.Add(-n) < 0 {
		return 0, errBudget
	}
	if l.cfg.Wait != nil {
		if err := l.cfg.Wait(ctx, int(n)); err != nil {
			return 0, err
		}
	}
	got, err := l.readIntoCache(f, off, n)
	l.read.Add(got)
	if l.cfg.Progress != nil {
		l.cfg.Progress(got)
	}
	return got, err
}

// readIntoCache prefers a huge page, which also needs no copy.
func (l *loader) readIntoCache(f *os.File, off, n int64) (int64, error) {
	if n == hugepage.Size && l.hugePages.Load(f, off) {
		return n, nil
	}
	if have, err := bytesInMemory(f, off, n); err != nil || have == n { // the attempt may have read small pages
		return have, err
	}
	buf, _ := l.buffers.Get().(*[readSize]byte)
	if buf == nil {
		buf = new([readSize]byte)
	}
	defer l.buffers.Put(buf)
	got, err := f.ReadAt(buf[:n], off)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return int64(got), err
}
