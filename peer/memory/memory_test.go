package memory

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const mib = 1 << 20

// diskFolder returns a folder on a real disk. Files in tmpfs cannot be dropped from memory.
func diskFolder(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	if st.Type != unix.TMPFS_MAGIC {
		return dir
	}
	dir, err := os.MkdirTemp(".", "testdata-*") //nolint:usetesting // t.TempDir is in memory
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// makeTree writes three files with 80 MiB together, an empty file, a symbolic link and a hard link.
func makeTree(t *testing.T) (dir string, total int64) {
	t.Helper()
	dir = diskFolder(t)
	for name, size := range map[string]int{"a.bin": 48 * mib, "b.bin": 32*mib - 5, "sub/config.json": 5, "empty": 0} {
		at := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, make([]byte, size), 0o444)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Symlink("a.bin", filepath.Join(dir, "link")), os.Link(filepath.Join(dir, "a.bin"), filepath.Join(dir, "twin"))); err != nil {
		t.Fatal(err)
	}
	return dir, 80 * mib
}

// mincoreBytes measures a file with mincore. The package uses cachestat if the kernel has it.
func mincoreBytes(t *testing.T, path string) (inMemory, size int64) {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	size = info.Size()
	missing, err := missingSpans(f, 0, size)
	if err != nil {
		t.Fatal(err)
	}
	inMemory = size
	for _, s := range missing {
		inMemory -= s.n
	}
	return inMemory, size
}

func mustDrop(t *testing.T, dir string) {
	t.Helper()
	if err := Drop(t.Context(), dir); err != nil {
		t.Fatal(err)
	}
}

func mustMeasure(t *testing.T, dir string) (inMemory, total int64) {
	t.Helper()
	files, err := Measure(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	return Sum(files)
}

func TestDropAndLoad(t *testing.T) {
	dir, want := makeTree(t)
	mustDrop(t, dir)
	if inMemory, total := mustMeasure(t, dir); total != want || inMemory > total/20 {
		t.Fatalf("after Drop, %d of %d bytes are in memory", inMemory, total)
	}
	var told atomic.Int64
	got, err := Load(t.Context(), dir, Config{Reserve: mib, Progress: func(n int64) { told.Add(n) }})
	if err != nil {
		t.Fatal(err)
	}
	if got.Total != want || got.InMemory < want*99/100 || got.Read < want*95/100 || got.Read > want || got.Stopped != "" {
		t.Errorf("%+v", got)
	}
	if told.Load() > want || told.Load() < want*99/100 {
		t.Errorf("Progress was called for %d bytes of %d", told.Load(), want)
	}
	for _, name := range []string{"a.bin", "b.bin"} {
		if inMemory, size := mincoreBytes(t, filepath.Join(dir, name)); inMemory < size*99/100 {
			t.Errorf("%s: with mincore, %d of %d bytes are in memory", name, inMemory, size)
		}
	}
	again, err := Load(t.Context(), dir, Config{Reserve: mib})
	if err != nil || again.Read > want/100 {
		t.Errorf("files in memory were read again: %d bytes, %v", again.Read, err)
	}
}

func TestBudget(t *testing.T) {
	dir, total := makeTree(t)
	mustDrop(t, dir)
	got, err := Load(t.Context(), dir, Config{Budget: total / 2, Reserve: mib})
	if err != nil {
		t.Fatal(err)
	}
	// The kernel reads further than the last read.
	if got.Read > total/2 || got.InMemory < total/2-8*mib || got.InMemory > total/2+8*mib {
		t.Errorf("%d bytes are in memory and %d were read, the budget is %d", got.InMemory, got.Read, total/2)
	}
	if got.Stopped != "the budget of 40MiB is used up" {
		t.Errorf("why: %q", got.Stopped)
	}
}

func TestNoRoom(t *testing.T) {
	dir, _ := makeTree(t)
	mustDrop(t, dir)
	got, err := Load(t.Context(), dir, Config{Reserve: 1 << 49})
	if err != nil || got.Read > 0 || !strings.Contains(got.Stopped, "no room for more") {
		t.Errorf("%d bytes were read, why: %q, %v", got.Read, got.Stopped, err)
	}
}

// TestKeeperReadsMissingParts: the Keeper reads only what the kernel has dropped.
func TestKeeperReadsMissingParts(t *testing.T) {
	dir, total := makeTree(t)
	var rounds atomic.Int64
	done := make(chan struct{})
	k, err := NewKeeper(KeeperConfig{Interval: time.Millisecond, Reserve: mib, Trees: func() []Tree {
		if rounds.Add(1) == 3 {
			close(done)
		}
		return []Tree{{Name: "m", Dir: dir, Keep: true}}
	}})
	if err != nil {
		t.Fatal(err)
	}
	k.loadModels(t.Context())
	before, _ := k.State(dir)
	if before.InMemory < total*99/100 {
		t.Fatalf("%+v", before)
	}
	const off, n = 8 * mib, 4 * mib
	f, err := os.Open(filepath.Join(dir, "a.bin"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), off, n, unix.FADV_DONTNEED), f.Close()); err != nil {
		t.Fatal(err)
	}
	inMemory, _ := mustMeasure(t, dir)
	missing := before.InMemory - inMemory
	if missing < n/2 || missing > n {
		t.Fatalf("%d bytes of %d were dropped", missing, n)
	}
	k.loadModels(t.Context())
	after, _ := k.State(dir)
	if read := after.Read - before.Read; read != missing {
		t.Errorf("the Keeper has read %d bytes, and %d were missing", read, missing)
	}
	if after.InMemory < total*99/100 {
		t.Errorf("%+v", after)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- k.Run(ctx) }()
	wait.Receive(t, "the Keeper reports", done)
	cancel()
	if err := wait.Receive(t, "the Keeper stops", ended); err != nil {
		t.Error(err)
	}
}

// TestKeeperBudget: the budget is for the most important models.
func TestKeeperBudget(t *testing.T) {
	first, total := makeTree(t)
	second, _ := makeTree(t)
	mustDrop(t, first)
	mustDrop(t, second)
	k, err := NewKeeper(KeeperConfig{Budget: total, Reserve: mib, Trees: func() []Tree {
		return []Tree{{Name: "first", Dir: first, Keep: true}, {Name: "second", Dir: second, Keep: true}}
	}})
	if err != nil {
		t.Fatal(err)
	}
	k.loadModels(t.Context())
	a, _ := k.State(first)
	b, _ := k.State(second)
	if a.InMemory < total*99/100 || b.InMemory > total/10 || b.Stopped == "" {
		t.Errorf("first %+v, second %+v", a, b)
	}
}

func TestMeasureErrors(t *testing.T) {
	dir, _ := makeTree(t)
	if _, total := mustMeasure(t, filepath.Join(dir, "b.bin")); total != 32*mib-5 {
		t.Errorf("one file has %d bytes", total)
	}
	if _, err := Measure(t.Context(), filepath.Join(dir, "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a folder that does not exist: %v", err)
	}
	pipe := filepath.Join(dir, "pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Measure(t.Context(), pipe); err == nil {
		t.Error("a pipe was measured")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Load(ctx, dir, Config{}); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
}
