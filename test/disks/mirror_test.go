package disks

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestMirrorWithFailedDisk: a new node gets a new model, one of whose layers is on the mirror's disk. The mirror names
// its disk as the cause.
func TestMirrorWithFailedDisk(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*region){
		"read-only": func(r *region) { r.makeReadOnly(r.mirror) },
		"read-only at the start": func(r *region) {
			must(r.t, r.mirror.Stop(wait.Patience))
			r.makeReadOnly(r.mirror)
			r.start(r.mirror)
		},
		"all writes fail": func(r *region) {
			must(r.t, r.mirror.disk.Fail(disktest.All))
			_ = r.mirror.disk.Sync() // the file system gives up
		},
		"all writes fail at the start": func(r *region) {
			must(r.t, r.mirror.Stop(wait.Patience))
			must(r.t, r.mirror.disk.Fail(disktest.All))
			_ = r.mirror.disk.Sync() // the file system gives up
			r.mirror.Args = append(r.mirror.Args, "--keep-free=1%")
			r.start(r.mirror)
		},
		"writes fail within a layer": func(r *region) {
			must(r.t, r.mirror.disk.LimitDirty(1<<20))
			must(r.t, r.mirror.disk.Fail(weights))
		},
		"bad sectors": func(r *region) {
			must(r.t, r.mirror.Stop(wait.Patience))
			must(r.t, r.mirror.disk.Remount(r.t.Context()))
			must(r.t, r.mirror.disk.FailReads(weights))
			r.start(r.mirror)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
				r := newRegion(t, kind)
				r.node.Kill()
				fail(r)
				r.mount(r.addNode(), r.next)
				wait.For(t, "the mirror reports its disk", func() bool {
					return r.metric(r.mirror, "shoal_mirror_disk_failing") == 1 && strings.Contains(r.mirror.Log(), "cannot use its disk")
				})
				r.readFromMirror(r.next)
			})
		})
	}
}

// makeReadOnly covers the folder of a daemon with a read-only mount. Its open files stay writable.
func (r *region) makeReadOnly(h host) {
	r.t.Helper()
	must(r.t, unix.Mount(h.Dir, h.Dir, "", unix.MS_BIND, ""))
	must(r.t, unix.Mount("", h.Dir, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
}
