package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/podvolume"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// shardSize is the smallest size at which a file is a layer.
const shardSize = 16 << 20

// region has a tracker, a mirror and a node. Mirror and node have the model old on their disks. The
// model next has one of its layers, and is only in the registry.
type region struct {
	*regiontest.Region
	t            *testing.T
	kind         disktest.FileSystem
	registry     *registryserver.Server
	withheld     atomic.Pointer[model.Image] // the registry does not send its layers
	mirror, node host
	old, next    image
	pods         int // how many were started
}

// host is a daemon with a disk of its own. A node's disk also has the kubelet's folder.
type host struct {
	*regiontest.Daemon
	disk *disktest.Disk
}

type image struct {
	*model.Image
	reference string
	files     map[string][]byte
}

func newRegion(t *testing.T, kind disktest.FileSystem) *region {
	t.Helper()
	r := &region{t: t, kind: kind, Region: &regiontest.Region{Shoal: programIn(t, shoalVariable), Dir: t.TempDir()}}
	r.Place.Command = func(args ...string) *exec.Cmd {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "HOME="+r.Dir, "XDG_CACHE_HOME="+r.Path("cache"), "DOCKER_CONFIG="+r.Dir)
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		return cmd
	}
	t.Cleanup(r.Close)
	must(t, r.StartTracker(t.Context()))
	server, stop, err := regiontest.StartRegistry(t.Context(), registryserver.Config{Dir: r.Path("registry"), Faults: r.withhold})
	must(t, err)
	t.Cleanup(func() { must(t, stop()) })
	r.registry = server

	shared := newWeights(1, shardSize)
	r.old = r.push("old", map[string][]byte{"shared.bin": shared})
	r.next = r.push("next", map[string][]byte{
		"shared.bin": shared, "new.bin": newWeights(2, shardSize), "small.bin": newWeights(3, 5000),
	})
	r.mirror = r.withDisk(r.NewMirror("mirror", regiontest.Upstream(server.Addr().String())))
	r.start(r.mirror)
	r.node = r.addNode()
	r.mount(r.node, r.old)
	r.awaitSynced(r.node)
	return r
}

func (r *region) withhold(req *http.Request) registryserver.Fault {
	if m := r.withheld.Load(); m != nil && req.Method == http.MethodGet {
		for _, l := range m.Layers {
			if strings.HasSuffix(req.URL.Path, l.Digest.String()) {
				return registryserver.Fault{Wait: r.t.Context().Done()}
			}
		}
	}
	return registryserver.Fault{}
}

func (r *region) push(tag string, files map[string][]byte) image {
	r.t.Helper()
	dir, name := r.t.TempDir(), r.registry.Addr().String()+"/model"
	for file, content := range files {
		must(r.t, os.WriteFile(filepath.Join(dir, file), content, 0o644))
	}
	m := image{reference: name + ":" + tag, files: files}
	r.registry.Uncounted(func() { must(r.t, r.Run(wait.Context(r.t), "push", dir, m.reference)) })
	repo, err := registry.Open(name, registry.Config{PlainHTTP: true})
	must(r.t, err)
	defer repo.Close()
	m.Image, err = model.Resolve(wait.Context(r.t), repo, tag)
	must(r.t, err)
	return m
}

func (r *region) withDisk(d *regiontest.Daemon) host {
	h := host{d, newDisk(r.t, r.kind)}
	d.Dir, d.Args = h.disk.Path("shoal"), append(d.Args, "--keep-free=1MiB")
	d.SetFlag("--dir", d.Dir)
	return h
}

func (r *region) addNode() host {
	r.t.Helper()
	n := r.withDisk(r.NewNode(fmt.Sprint("node-", len(r.Nodes)+1), regiontest.NoYield))
	must(r.t, os.MkdirAll(n.disk.Path("kubelet", "pods"), 0o755))
	must(r.t, n.disk.Sync())
	n.Args = append(n.Args, "--kubelet-dir", n.disk.Path("kubelet"))
	r.start(n)
	return n
}

func (r *region) start(h host) {
	r.t.Helper()
	must(r.t, h.Start(r.t.Context()))
	thisRun := h.Program
	r.t.Cleanup(func() {
		if r.t.Failed() {
			r.t.Logf("%s:\n%s", h.Name, thisRun.Log())
		}
		must(r.t, h.disk.Work())
		thisRun.Kill()
	})
}

// tree returns the folder in which a node makes a model available.
func (h host) tree(m image) string {
	return filepath.Join(h.Dir, "models", m.Manifest.Digest.Encoded())
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// mountAndNameNext also puts the model next into the desired set, so that the node shows it under a name.
func (r *region) mountAndNameNext() string {
	r.t.Helper()
	dir := r.mount(r.node, r.next)
	named := wire.DesiredModel{Name: "next", Reference: r.next.reference, Nodes: []string{r.node.Name}}
	must(r.t, r.Control.SetDesired(r.t.Context(), wire.Desired{Models: []wire.DesiredModel{named}}))
	wait.For(r.t, "the model has its name", r.isNextAvailable)
	return dir
}

func (r *region) isNextAvailable() bool { return exists(r.node.ModelDir("next")) }

// mount starts a new Pod, which must read the right bytes. It returns the folder of its volume.
func (r *region) mount(n host, m image) string {
	r.t.Helper()
	r.pods++
	v := podvolume.Volume{Kubelet: n.disk.Path("kubelet"), Name: fmt.Sprint("pod-", r.pods), Image: m.reference}
	must(r.t, v.Mount(wait.Context(r.t)))
	must(r.t, m.compare(v.Dir()))
	return v.Dir()
}

func (m image) compare(dir string) error {
	for name, content := range m.files {
		if !hasContent(filepath.Join(dir, name), content) {
			return fmt.Errorf("%s in %s is wrong or missing", name, dir)
		}
	}
	return nil
}

func (r *region) metric(h host, name string) int64 {
	r.t.Helper()
	value, err := h.Metric(r.t.Context(), name)
	must(r.t, err)
	return value
}

const unsyncedBytes, receivedBytes = "shoal_peer_unsynced_bytes", "shoal_peer_received_bytes_total"

func (r *region) awaitSynced(n host) {
	r.t.Helper()
	must(r.t, n.AwaitChecked(r.t.Context()))
	wait.For(r.t, n.Name+" has synced its models", func() bool { return r.metric(n, unsyncedBytes) == 0 })
}

// cutPower leaves the disk as the next start of the machine finds it.
func (r *region) cutPower(h host) {
	r.t.Helper()
	must(r.t, h.disk.CutPower())
	h.Kill()
	must(r.t, h.disk.Remount(r.t.Context()))
}
