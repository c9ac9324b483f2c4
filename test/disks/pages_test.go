package disks

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestModelsAreInHugePages compares each way into the page cache with one long write, which gets the best pages that this
// kernel has.
func TestModelsAreInHugePages(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		weights := newWeights(4, 20*hugepage.Size+4096)
		m := r.push("large", map[string][]byte{"weights.bin": weights})
		must(t, writeAndSync(r.node.disk.Path("plain"), weights))
		want, err := disktest.HugeBytes(r.node.disk.Path("plain"))
		must(t, err)
		check := func(how, dir string) {
			t.Helper()
			if got, err := disktest.HugeBytes(filepath.Join(dir, "weights.bin")); err != nil || got < want {
				t.Errorf("%s: %d bytes are in huge pages, want %d: %v", how, got, want, err)
			}
		}

		dir := r.mount(r.node, m)
		check("delivered", dir)
		if status, err := r.node.Status(t.Context()); err != nil || status.Disk.SmallPages != (want == 0) {
			t.Errorf("the node reports %+v, and a plain file has %d bytes in huge pages: %v", status.Disk, want, err)
		}

		r.awaitSynced(r.node)
		f, err := os.Open(filepath.Join(dir, "weights.bin"))
		must(t, err)
		must(t, errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
		must(t, r.Run(wait.Context(t), "memory", "load", dir))
		check("preloaded", dir)
		must(t, m.compare(dir))

		must(t, r.Run(wait.Context(t), "pull", m.reference, r.node.disk.Path("pulled")))
		check("pulled", r.node.disk.Path("pulled"))
	})
}
