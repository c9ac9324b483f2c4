package memory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// With multi-generation LRU, the kernel has no list of active pages, and no flag for them. It reports the two youngest
// generations as active, but only for a whole cgroup. So the tests give each file a cgroup of its own.

func hasGenerations() bool {
	text, err := os.ReadFile("/sys/kernel/mm/lru_gen/enabled")
	return err == nil && strings.TrimSpace(string(text)) != "0x0000"
}

func cgroupOf(t *testing.T, path string) string {
	t.Helper()
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("/sys/fs/cgroup/shoal-test-%d-%d", os.Getpid(), stat.Ino)
}

// mapInCgroup reads the file from the disk into its cgroup, by page faults. These put pages into the youngest
// generation.
func mapInCgroup(t *testing.T, path string) {
	t.Helper()
	const needs = "with multi-generation LRU, this needs root and cgroup v2 (%v): run make e2e-platforms"
	text, err := os.ReadFile("/proc/self/cgroup")
	own, v2 := strings.CutPrefix(strings.TrimSpace(string(text)), "0::")
	if !v2 {
		t.Skipf(needs, err)
	}
	group := cgroupOf(t, path)
	if err := os.Mkdir(group, 0o755); err != nil {
		t.Skipf(needs, err)
	}
	t.Cleanup(func() { _ = os.Remove(group) })
	if _, err := os.Stat(filepath.Join(group, "memory.stat")); err != nil {
		t.Skipf(needs, err)
	}
	enter := func(dir string) error { return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte("0"), 0o644) }
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err := errors.Join(err, f.Sync(), dropPages(f)); err != nil {
		t.Fatal(err)
	}
	m, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(enter(group), populate(m, unknownAdvice), enter(filepath.Join("/sys/fs/cgroup", own)), unix.Munmap(m))
	if err != nil {
		t.Fatal(err)
	}
}

// activeInCgroup returns how many bytes of a file the kubelet counts as used memory, after mapInCgroup.
func activeInCgroup(t *testing.T, path string) (n int64) {
	t.Helper()
	f, err := os.Open(filepath.Join(cgroupOf(t, path), "memory.stat"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := readFields(f, map[string]*int64{"active_file": &n}); err != nil {
		t.Fatal(err)
	}
	return n
}
