// Package scratch has temporary folders for the servers that surround a test, such as registries.
// A registry syncs and removes several files for each blob, which takes a disk longer than the
// transfer. The code under test keeps its own files in t.TempDir, on a real file system.
package scratch

import (
	"os"
	"testing"

	"github.com/shoal-project/shoal/internal/disk"
)

const (
	memory = "/dev/shm"
	// leastFree is enough for all tests that run at the same time. Containers often have 64 MiB.
	leastFree = 6 << 30
)

// Dir is like t.TempDir, but the folder is in memory if the machine has enough of it.
func Dir(t testing.TB) string {
	t.Helper()
	free, err := disk.Free(memory)
	if err != nil || free < leastFree {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "shoal-test-") //nolint:usetesting // t.TempDir is on a disk
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
