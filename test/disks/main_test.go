// Package disks tests the real program on real file systems, whose disks hold writes, fail them, or
// lose power. make test-disks runs it.
package disks

import (
	"os"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
)

// make test-disks names the programs in these variables.
const (
	shoalVariable   = "SHOAL"
	releaseVariable = "SHOAL_RELEASE" // a release that syncs a model before it makes it available
	deviceVariable  = "SHOAL_TEST_DISK"
)

func TestMain(m *testing.M) {
	cloudtest.Isolate(func(name, value string) { _ = os.Setenv(name, value) }) // the names are valid
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func programIn(t *testing.T, variable string) string {
	t.Helper()
	if os.Getenv(deviceVariable) == "" {
		t.Skip("needs root: run make test-disks")
	}
	return os.Getenv(variable)
}

// onEachFileSystem runs a test in parallel with others.
func onEachFileSystem(t *testing.T, test func(*testing.T, disktest.FileSystem)) {
	t.Parallel()
	for _, kind := range []disktest.FileSystem{disktest.Ext4, disktest.XFS} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}

// shortTempDir returns a folder in which a socket's path is not too long.
func shortTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "shoal-disk-") //nolint:usetesting // t.TempDir has the test's name
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return dir
}

func newDisk(t *testing.T, kind disktest.FileSystem) *disktest.Disk {
	t.Helper()
	d, err := disktest.New(t.Context(), disktest.Config{
		Device: programIn(t, deviceVariable), Dir: shortTempDir(t), Size: 1 << 30, FileSystem: kind,
	})
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	return d
}
