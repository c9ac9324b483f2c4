package peer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/tracker/wire"
)

func usedOnlyByMounts(c *Config) { c.UsedOnlyByMounts = true }

// awaitNodeFault waits until the node reports that it cannot have the model, for a reason that concerns only this node.
func (n *node) awaitNodeFault(name string, words ...string) {
	n.t.Helper()
	wait.Until(n.t, func() error {
		m := n.model(name)
		for _, word := range append(words, "the disk of this node") {
			if !m.NodeFault || !strings.Contains(m.Error, word) {
				return fmt.Errorf("%s reports %+v, want %q", n.name, m, words)
			}
		}
		return nil
	})
}

// TestFullDisk: if the disk becomes too full, models leave it that no Pod uses, the least important one first.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	var desired []wire.DesiredModel
	images := map[string]*model.Image{}
	for i, name := range []string{"used", "low", "high"} {
		images[name] = r.Push(name, peertest.ModelFiles(uint64(i)))
		m := r.Desired(name)
		m.Priority = i
		desired = append(desired, m)
	}
	r.DesireModels(desired...)
	n := r.newNode(usedOnlyByMounts)
	for _, m := range desired {
		n.reach(m.Name, StateReady)
	}
	size := images["used"].Size()
	used := n.mount(csi.Volume{Target: "/pods/1", Model: "used"})

	restart := func(quota int64) {
		t.Helper()
		n.restart(quota)
		if err := n.RestoreVolumes(map[string]string{"/pods/1": used}); err != nil {
			t.Fatal(err)
		}
	}
	restart(2*size + size/2)
	n.awaitNodeFault("low")
	n.reach("used", StateReady)
	n.reach("high", StateReady)
	wait.Until(t, func() error {
		if _, err := os.Stat(n.store.ModelDir(images["low"].Manifest.Digest)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the removed model is still on the disk: %w", err)
		}
		return nil
	})

	restart(size / 2)
	n.awaitNodeFault("low")
	n.awaitNodeFault("high")
	n.checkTree("used", peertest.ModelFiles(0))

	restart(4 * size)
	n.reach("low", StateReady)
	n.reach("high", StateReady)
	n.checkTree("low", peertest.ModelFiles(1))
}

// TestTwoNamesOfOneImage: an image leaves the disk for all models that have it, or for none.
func TestTwoNamesOfOneImage(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	size := r.Push("v1", peertest.ModelFiles(1)).Size()
	r.Push("new", peertest.ModelFiles(2))
	least, most, other := r.Desired("v1"), r.Desired("v1"), r.Desired("new")
	least.Name, most.Name, most.Priority, other.Priority = "least", "most", 2, 1
	r.DesireModels(least, most)
	n := r.newNode(usedOnlyByMounts)
	n.restart(size + size/2)
	n.reach("least", StateReady)
	n.reach("most", StateReady)

	r.DesireModels(least, most, other)
	n.awaitNodeFault("new")
	for _, name := range []string{"least", "most"} {
		if m := n.model(name); m.State != StateReady {
			t.Errorf("the model was removed, and that did not help: %+v", m)
		}
	}

	n.restart(size / 2)
	wait.Until(t, func() error {
		for _, name := range []string{"least", "most"} {
			if m := n.model(name); m.State != StateReady && !m.NodeFault {
				return errors.New(name + " is " + m.State)
			}
		}
		return nil
	})
	if err := n.room.KeepLimits(wait.Context(t)); err != nil {
		t.Error(err)
	}
}

// slowFinder is a PeerFinder that delays its node when the node leaves a swarm.
type slowFinder struct {
	gate    atomic.Pointer[chan struct{}] // the node waits until it is open; nil means no delay
	waiting atomic.Int64
}

func (*slowFinder) FindPeers(context.Context, string) []wire.Peer { return nil }

func (s *slowFinder) SwarmsChanged() {
	if gate := s.gate.Load(); gate != nil {
		s.waiting.Add(1)
		<-*gate
	}
}

// TestLeavesSwarmsAtOnce: a node leaves all swarms of a model at the same time. Each takes a second while the tracker
// does not answer.
func TestLeavesSwarmsAtOnce(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	layers := len(r.Push("v1", version(1)).Layers)
	r.Desire("v1")
	var finder slowFinder
	n := r.newNode(func(c *Config) { c.Finder = &finder })
	n.reach("v1", StateReady)
	gate := make(chan struct{})
	defer close(gate)
	finder.gate.Store(&gate)
	r.Desire()
	wait.Until(t, func() error {
		if now := int(finder.waiting.Load()); now < layers {
			return fmt.Errorf("the node is leaving %d of %d swarms", now, layers)
		}
		return nil
	})
}

// TestVersionsTakeTurns: a disk with room for one version of a model is not reported as full while the old version is
// leaving it.
func TestVersionsTakeTurns(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	size := r.Push("v1", peertest.ModelFiles(1)).Size()
	r.Push("v2", peertest.ModelFiles(2))
	desire := func(version string) {
		t.Helper()
		m := r.Desired(version)
		m.Name = "m"
		r.DesireModels(m)
	}
	var errorLog strings.Builder
	var finder slowFinder
	n := r.newNode(usedOnlyByMounts, func(c *Config) {
		c.Finder = &finder
		c.Logger = slog.New(slog.NewTextHandler(&errorLog, &slog.HandlerOptions{Level: slog.LevelError}))
	})
	n.restart(size + size/2)
	desire("v1")
	n.reach("m", StateReady)

	gate := make(chan struct{})
	var once sync.Once
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if strings.HasSuffix(req.URL.Path, "/manifests/v2") { // soon, the node checks whether there is room
			once.Do(func() { time.AfterFunc(100*time.Millisecond, func() { close(gate) }) })
		}
		return registryserver.Fault{}
	})
	finder.gate.Store(&gate)
	desire("v2")
	wait.Until(t, func() error {
		if m := n.model("m"); m.State != StateReady || m.Reference != r.Reference("v2") {
			return fmt.Errorf("%+v", m)
		}
		return nil
	})
	n.stop()
	if errorLog.Len() > 0 {
		t.Error(errorLog.String())
	}
}

// TestGiveUp: no Pod gets the files of a model after the store may remove them.
func TestGiveUp(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	n := r.newNode()
	task := newTask(n.Peer, demand{DesiredModel: r.Desired("v1")})
	ended := make(chan error, 1)
	go func() { ended <- task.attempt(t.Context()) }()
	wait.Until(t, func() error {
		if task.availableAt() == "" {
			return errors.New("the model is not available")
		}
		return nil
	})
	if err := n.room.GiveUp(wait.Context(t), task.claim); err != nil {
		t.Fatal(err)
	}
	if dir := task.availableAt(); dir != "" {
		t.Errorf("Pods still get %s", dir)
	}
	if err := wait.Receive(t, "the end of the attempt", ended); !errors.Is(err, nodereport.ErrGivenUp) {
		t.Error(err)
	}
}

// TestPodComesFirst: a Pod gets its model although the disk is full of preloaded ones. If the model does not fit in any
// case, no preloaded model is removed.
func TestPodComesFirst(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	size := r.Push("preloaded", peertest.ModelFiles(1)).Size()
	r.Push("large", map[string][]byte{"weights": make([]byte, 3*size)})
	r.Push("other", peertest.ModelFiles(2))
	r.Desire("preloaded")
	n := r.newNode(usedOnlyByMounts)
	n.restart(size + size/2)
	n.reach("preloaded", StateReady)

	large := csi.Volume{Target: "/pods/large", Image: r.Reference("large")}
	if _, err := n.RequestVolume(wait.Context(t), large); err != nil {
		t.Fatal(err)
	}
	if _, err := n.AwaitVolume(wait.Context(t), large.Target); err == nil || !strings.Contains(err.Error(), "no room") {
		t.Errorf("a model that is larger than the disk: %v", err)
	}
	if m := n.model("preloaded"); m.State != StateReady {
		t.Errorf("the preloaded model was removed, and that did not help: %+v", m)
	}
	if err := n.ReleaseVolume(large.Target); err != nil {
		t.Fatal(err)
	}

	n.mount(csi.Volume{Target: "/pods/1", Image: r.Reference("other")})
	n.awaitNodeFault("preloaded")
	if err := n.ReleaseVolume("/pods/1"); err != nil {
		t.Fatal(err)
	}
	n.reach("preloaded", StateReady)
}

// TestPulledBlobsMakeRoom: blobs that containerd has pulled leave the disk when a model needs their space.
func TestPulledBlobsMakeRoom(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	pulled, content := r.PushBlob(3<<20, 1)
	size := r.Push("v1", peertest.ModelFiles(1)).Size()
	n := r.newNode(func(c *Config) { c.KeepPulled = time.Hour })
	n.restart(size + 1<<20)
	if _, _, err := r.ReadBlob(wait.Context(t), n.Images(), pulled, 0, int64(len(content))); err != nil {
		t.Fatal(err)
	}
	r.Desire("v1")
	wait.Until(t, func() error {
		if m := n.model("v1"); m.State != StateReady && !m.NodeFault {
			return errors.New("the model is " + m.State)
		}
		return nil
	})
	n.checkTree("v1", peertest.ModelFiles(1))
}

// TestModelsReadDirectly: if programs can read models directly, the node does not know when they do, and removes no model.
func TestModelsReadDirectly(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	size := r.Push("v1", peertest.ModelFiles(1)).Size()
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.restart(size / 2)
	n.reach("v1", StateReady)
	if err := n.room.KeepLimits(wait.Context(t)); !errors.Is(err, store.ErrNoSpace) {
		t.Errorf("%v", err)
	}
	n.checkTree("v1", peertest.ModelFiles(1))
}

// TestOrphans: after a restart, the node removes blobs that containerd had pulled. It keeps the layers of a model that
// it is still fetching.
func TestOrphans(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	pulled, content := r.PushBlob(3<<20, 1)
	image, gate := r.Push("v1", peertest.ModelFiles(1)), make(chan struct{})
	defer close(gate)
	n := r.newNode(func(c *Config) { c.KeepPulled = time.Hour })
	if _, _, err := r.ReadBlob(wait.Context(t), n.Images(), pulled, 0, int64(len(content))); err != nil {
		t.Fatal(err)
	}
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodGet && peertest.BlobOf(req) == image.Layers[0].Digest.String() {
			return registryserver.Fault{Wait: gate, At: 1 << 20}
		}
		return registryserver.Fault{}
	})
	r.Desire("v1")
	blobs := func() map[digest.Digest]bool {
		all := map[digest.Digest]bool{}
		for _, b := range n.store.Blobs() {
			all[b.Key.Digest] = true
		}
		return all
	}
	wait.Until(t, func() error {
		if !blobs()[image.Layers[0].Digest] {
			return errors.New("the model is not being fetched")
		}
		return nil
	})
	n.stop()
	n.change = []func(*Config){func(c *Config) { c.KeepPulled = time.Nanosecond }}
	n.start()
	wait.Until(t, func() error {
		if blobs()[pulled] {
			return errors.New("the pulled blob is still on the disk")
		}
		return nil
	})
	if !blobs()[image.Layers[0].Digest] {
		t.Error("a layer that is being fetched was removed")
	}
}

// TestBrokenDisk: a node reports when its own disk prevents a model.
func TestBrokenDisk(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	n := r.newNode()
	blobs := filepath.Join(n.dir, "store", "blobs")
	if err := errors.Join(os.Remove(blobs), os.WriteFile(blobs, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	r.Desire("v1")
	n.awaitNodeFault("v1", "repair")
	if nodereport.IsNodeFault(errors.New("the registry is down")) || !nodereport.IsNodeFault(fmt.Errorf("sync: %w", syscall.EROFS)) {
		t.Error("a failure of a registry is a node fault, or a read-only disk is not")
	}
}
