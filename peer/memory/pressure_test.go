package memory

import (
	"encoding/binary"
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// unknownAdvice is an advice that no kernel knows.
const unknownAdvice = math.MaxInt32

// activeBytes returns how many bytes of the file are on the kernel's list of active pages. The kubelet counts them as
// used memory.
func activeBytes(t *testing.T, path string) (n int64) {
	t.Helper()
	if hasGenerations() {
		return activeInCgroup(t, path)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	m, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(m) }()
	// This check must not count as a use of the pages. MADV_POPULATE_READ counts as one use for each page, which can make
	// a large folio active again. So populate has to read the pages instead.
	if err := errors.Join(unix.Madvise(m, unix.MADV_SEQUENTIAL), populate(m, unknownAdvice)); err != nil {
		t.Fatal(err)
	}
	flags, err := os.Open("/proc/kpageflags") // Documentation/admin-guide/mm/pagemap.rst
	if err != nil {
		t.Skipf("only root sees the kernel's flags of pages: %v", err)
	}
	defer flags.Close()
	entry := make([]byte, 8)
	for _, e := range pagemap(t, m) {
		if _, err := flags.ReadAt(entry, int64(e&(1<<55-1))*8); err != nil {
			t.Fatal(err)
		}
		const kpfActive = 1 << 6
		if binary.NativeEndian.Uint64(entry)&kpfActive != 0 {
			n += pageSize()
		}
	}
	return n
}

// pagemap returns an entry for each page of m. Bit 63 means that the page is in the page table, and bits 0 to 54 are
// its number.
func pagemap(t *testing.T, m []byte) []uint64 {
	t.Helper()
	f, err := os.Open("/proc/self/pagemap")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	raw := make([]byte, int64(len(m))/pageSize()*8)
	if _, err := f.ReadAt(raw, int64(uintptr(unsafe.Pointer(unsafe.SliceData(m))))/pageSize()*8); err != nil {
		t.Fatal(err)
	}
	var out []uint64
	for ; len(raw) > 0; raw = raw[8:] {
		out = append(out, binary.NativeEndian.Uint64(raw))
	}
	return out
}

// readAll uses every page of the file once.
func readAll(t *testing.T, path string) {
	t.Helper()
	if _, err := os.ReadFile(path); err != nil {
		t.Fatal(err)
	}
}

// usedTwice writes a tree whose pages count as used memory. It returns the largest file.
func usedTwice(t *testing.T) (dir, large string, size int64) {
	t.Helper()
	dir, _ = makeTree(t)
	large, size = filepath.Join(dir, "a.bin"), 48*mib
	if hasGenerations() {
		mapInCgroup(t, large)
	}
	readAll(t, large)
	readAll(t, large)
	if n := activeBytes(t, large); n < size*9/10 {
		t.Fatalf("only %d bytes are active after the file was written and read twice", n)
	}
	return dir, large, size
}

// newLimitedKeeper returns a Keeper for which available returns how many bytes are available.
func newLimitedKeeper(t *testing.T, cfg KeeperConfig, available func() int64) *Keeper {
	t.Helper()
	k, err := NewKeeper(cfg)
	if err != nil {
		t.Fatal(err)
	}
	k.limits = func() (limits, error) { return limits{{free: available()}}, nil }
	return k
}

// TestRelievePressure: if too little memory is available, pages of models are deactivated, those of the least important
// model first. They stay in memory.
func TestRelievePressure(t *testing.T) {
	first, large, size := usedTwice(t)
	second, other, _ := usedTwice(t)
	rest, unfinished, _ := usedTwice(t)
	left := int64(DefaultReserve)
	k := newLimitedKeeper(t, KeeperConfig{OtherFiles: rest, Trees: func() []Tree {
		return []Tree{{Name: "important", Dir: first, Priority: 1}, {Name: "other", Dir: second}}
	}}, func() int64 { return left })

	k.relievePressure(t.Context())
	if n := activeBytes(t, large); n < size*9/10 {
		t.Errorf("%d bytes are active though enough memory is available", n)
	}
	// until calls relievePressure until the file is inactive. The kernel skips pages that it is working on.
	until := func(file string) {
		t.Helper()
		n := size
		for range 100 {
			k.relievePressure(t.Context())
			if n = activeBytes(t, file); n <= size/10 {
				return
			}
		}
		t.Errorf("%s: %d bytes are still active", file, n)
	}
	// Enough memory is available when the less important model is deactivated.
	calls := 0
	k.limits = func() (limits, error) {
		if calls++; calls%4 != 0 { // two calls at the start, and one after each file
			return limits{{free: DefaultReserve - 1}}, nil
		}
		return limits{{free: 2 * DefaultReserve}}, nil
	}
	until(other)
	if n := activeBytes(t, large); n < size*9/10 {
		t.Errorf("only %d bytes of the important model are active", n)
	}
	k.limits = func() (limits, error) { return limits{{}}, nil }
	for _, file := range []string{large, other, unfinished} {
		until(file)
		if n, _ := mincoreBytes(t, file); n < size*99/100 {
			t.Errorf("%s: only %d bytes have stayed in memory", file, n)
		}
	}
}

// TestPopulateOldKernel uses an advice that no kernel knows.
func TestPopulateOldKernel(t *testing.T) {
	dir, _ := makeTree(t)
	large, size := filepath.Join(dir, "a.bin"), int64(48*mib)
	f, err := os.Open(large)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	m, err := unix.Mmap(int(f.Fd()), 0, int(size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(m) }()
	if err := populate(m, unknownAdvice); err != nil {
		t.Fatal(err)
	}
	for i, e := range pagemap(t, m) {
		if e>>63 == 0 {
			t.Fatalf("page %d is not in the page table", i)
		}
	}
	if err := errors.Join(os.Chmod(large, 0o600), os.Truncate(large, size/2)); err != nil {
		t.Fatal(err)
	}
	if err := populate(m, unknownAdvice); !errors.Is(err, unix.EFAULT) {
		t.Errorf("a file that was truncated: %v", err)
	}
}

// TestMakeRoom: a less important model that no Pod uses leaves memory for a more important one.
func TestMakeRoom(t *testing.T) {
	high, total := makeTree(t)
	low, _ := makeTree(t)
	used, _ := makeTree(t)
	mustDrop(t, high)
	k := newLimitedKeeper(t, KeeperConfig{Reserve: mib, Trees: func() []Tree {
		return []Tree{{Name: "high", Dir: high, Keep: true, Priority: 1}, {Name: "used", Dir: used, InUse: true}, {Name: "low", Dir: low}}
	}}, func() int64 { return 0 })
	k.loadModels(t.Context())
	for dir, want := range map[string]bool{high: true, used: true, low: false} {
		if inMemory, _ := mustMeasure(t, dir); (inMemory > total/2) != want {
			t.Errorf("%s: %d bytes of %d are in memory", dir, inMemory, total)
		}
	}
}

// TestVersionsShareFiles: when one of two versions of a model leaves memory, the file that both have stays. It counts
// once.
func TestVersionsShareFiles(t *testing.T) {
	v2, _ := makeTree(t)
	v1, other := diskFolder(t), diskFolder(t)
	err := errors.Join(
		os.Link(filepath.Join(v2, "a.bin"), filepath.Join(v1, "a.bin")),
		os.WriteFile(filepath.Join(other, "c.bin"), make([]byte, 32*mib), 0o444),
	)
	if err != nil {
		t.Fatal(err)
	}
	var available int64
	k := newLimitedKeeper(t, KeeperConfig{Reserve: mib, Trees: func() []Tree {
		return []Tree{{Name: "v2", Dir: v2, Keep: true}, {Name: "v1", Dir: v1}, {Name: "other", Dir: other}}
	}}, nil)
	k.limits = func() (limits, error) { return limits{{inactiveFile: available}}, nil }
	for _, c := range []struct {
		name      string
		available int64 // in addition to the models' 80 MiB
		stays     bool
	}{{"enough", 34 * mib, true}, {"too little", 0, false}} {
		mustDrop(t, filepath.Join(v2, "b.bin"))
		before, _ := k.State(v2)
		available = 80*mib + c.available
		k.loadModels(t.Context())
		if s, _ := k.State(v2); s.Read-before.Read > 32*mib {
			t.Errorf("%s: %d bytes were read, and 32 MiB were missing", c.name, s.Read-before.Read)
		}
		if inMemory, _ := mustMeasure(t, other); (inMemory > 16*mib) != c.stays {
			t.Errorf("%s: %d bytes of the other model are in memory", c.name, inMemory)
		}
	}
}

func TestNextPause(t *testing.T) {
	var pause time.Duration
	for range 20 {
		before := pause
		if pause = nextPause(pause, 10, 100); pause < before || pause < retryMin || pause > retryMax {
			t.Fatalf("%v after %v", pause, before)
		}
	}
	if pause != retryMax {
		t.Errorf("the longest pause is %v", pause)
	}
	if pause = nextPause(pause, 90, 100); pause != 0 {
		t.Errorf("the pause is %v after pages that have stayed", pause)
	}
}
