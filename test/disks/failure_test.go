package disks

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// After a failed write, Linux keeps the right bytes in the page cache and never writes them again. So a
// repair that only hashes the files finds nothing wrong.
func TestWritesFailAfterMount(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		must(t, r.node.disk.Hold(weights))
		running := r.mountAndNameNext()
		must(t, r.node.disk.Fail(weights))
		wait.For(t, "the model is withdrawn", func() bool { return !r.isNextAvailable() })
		r.mount(r.node, r.old)

		must(t, r.node.disk.Work())
		wait.For(t, "the model is repaired", r.isNextAvailable)
		r.mount(r.node, r.next)
		r.awaitSynced(r.node)
		for name := range r.next.files {
			dropFromCache(t, filepath.Join(running, name))
		}
		must(t, r.next.compare(running))

		r.cutPower(r.node)
		r.start(r.node)
		r.mount(r.node, r.next)
		if n := r.metric(r.node, receivedBytes); n > 0 {
			t.Errorf("%d repaired bytes were not on the disk", n)
		}
	})
}

func TestMirrorsWritesFailLate(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		must(t, r.mirror.disk.Hold(weights))
		r.readFromMirror(r.next)
		must(t, r.mirror.disk.Fail(weights))
		_ = r.mirror.disk.Sync() // the kernel writes the layers, if the mirror has not begun to
		must(t, r.mirror.disk.Work())
		r.mount(r.node, r.next)

		_ = r.mirror.Stop(wait.Patience) // it may report the failure only now
		must(t, r.mirror.disk.Remount(t.Context()))
		r.start(r.mirror)
		r.readFromMirror(r.next)
	})
}

func dropFromCache(t *testing.T, path string) {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}
