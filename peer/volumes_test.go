package peer

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
)

// TestVolumeFetchesItsModel: a volume makes the node fetch its model, and keep it for as long as the volume is mounted.
func TestVolumeFetchesItsModel(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	v1 := r.Desired("v1")
	v1.Nodes = []string{"another"} // this node does not preload it
	r.DesireModels(v1)
	n := r.newNode()
	dir := n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
	n.checkTree("v1", peertest.ModelFiles(1))
	if p := n.VolumeProgress("/pods/1"); p.Bytes != p.Total || p.Total == 0 {
		t.Errorf("%+v", p)
	}

	// The cluster deletes the model, and the node restarts.
	r.DesireModels()
	n.stop()
	n.start()
	if err := n.RestoreVolumes(map[string]string{"/pods/1": dir}); err != nil {
		t.Fatal(err)
	}
	n.reach("v1", StateReady)
	if err := n.ReleaseVolume("/pods/1"); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if m := n.model("v1"); m.State != "" {
			return errors.New("the node still has a task for the model: " + m.State)
		}
		return nil
	})
	if _, err := os.Stat(dir); err != nil {
		t.Errorf("the model was removed before its space was needed: %v", err)
	}
}

// TestVolumeWithoutTracker: while the tracker is down, a volume gets the image that its PersistentVolume names.
func TestVolumeWithoutTracker(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	n := r.newNode()
	r.SetTrackerDown(true)
	n.mount(csi.Volume{Target: "/pods/1", Model: "v1", Image: r.Reference("v1")})
	n.checkTree("v1", peertest.ModelFiles(1))
}

// TestTrackerChoosesTheImage: if the tracker and the PersistentVolume name different images, the Pod gets the tracker's.
func TestTrackerChoosesTheImage(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.Push("v2", peertest.ModelFiles(2))
	v2 := r.Desired("v2")
	v2.AllNodes = false // only the volume makes the node fetch it
	r.DesireModels(v2)
	n := r.newNode()
	n.mount(csi.Volume{Target: "/pods/1", Model: "v2", Image: r.Reference("v1")})
	n.checkTree("v2", peertest.ModelFiles(2))
}

// TestVolumeRefused: if a user has to correct something before the model can be fetched, the error says what.
func TestVolumeRefused(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	v1, missing := r.Desired("v1"), r.Desired("missing")
	v1.AllNodes, missing.AllNodes = false, false // if the nodes had the models already, they would keep them
	r.DesireModels(v1, missing)
	n := r.newNode()
	full := r.newNode(func(c *Config) { c.Store = fullStore(t) })
	for _, c := range []struct {
		name   string
		node   *node
		volume csi.Volume
		fault  int // of the registry
		want   string
	}{
		{"unknown model", n, csi.Volume{Model: "v2"}, 0, "this cluster has no model v2"},
		{"no image", n, csi.Volume{Model: "missing"}, 0, "there is no image " + r.Reference("missing")},
		{"private image", n, csi.Volume{Image: r.Reference("v1")}, http.StatusUnauthorized, "name a Secret with a login for it"},
		{"wrong password", n, csi.Volume{Image: r.Reference("v1"), Username: "u", Password: "secret-of-a-pod"}, http.StatusUnauthorized, "correct the Secret"},
		{"no pull secret", n, csi.Volume{Model: "v1"}, http.StatusForbidden, "set a pullSecret"},
		{"full disk", full, csi.Volume{Model: "v1"}, 0, "the disk of this node has no room for v1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r.SetFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{Status: c.fault} })
			defer r.SetFault(nil)
			c.volume.Target = "/pods/" + c.name
			_, err := c.node.RequestVolume(wait.Context(t), c.volume)
			if err == nil {
				_, err = c.node.AwaitVolume(wait.Context(t), c.volume.Target)
			}
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v; want %q in it", err, c.want)
			}
			if strings.Contains(err.Error(), c.volume.Password) && c.volume.Password != "" {
				t.Error("the error contains the password")
			}
			if err := c.node.ReleaseVolume(c.volume.Target); err != nil {
				t.Error(err)
			}
		})
	}
}

// fullStore returns a store without room.
func fullStore(t *testing.T) *store.Store {
	t.Helper()
	s, err := store.Open(wait.Context(t), store.Config{Dir: filepath.Join(t.TempDir(), "store"), Quota: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// TestRetryForPod: when a Pod requests a model that has failed, the node tries again at once. So the Pod does not get
// an old error.
func TestRetryForPod(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateFailed)
	r.Push("v1", peertest.ModelFiles(1))
	n.mount(csi.Volume{Target: "/pods/1", Model: "v1"})
}

// TestMountedFilesStay: a Pod keeps the files that it has mounted when the model gets another image. If a file is
// damaged, the Pod sees the repaired file.
func TestMountedFilesStay(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.Push("v2", peertest.ModelFiles(2))
	model := r.Desired("v1")
	model.Name, model.AllNodes = "m", true
	r.DesireModels(model)
	n := r.newNode()
	dir := n.mount(csi.Volume{Target: "/pods/1", Model: "m"})
	mounted, err := os.OpenRoot(dir) // like a mount, it refers to the folder and not to its name
	if err != nil {
		t.Fatal(err)
	}
	defer mounted.Close()
	checkMounted := func() {
		t.Helper()
		for name, content := range peertest.ModelFiles(1) {
			if got, err := mounted.ReadFile(name); err != nil || string(got) != string(content) {
				t.Errorf("%s: %d bytes, %v", name, len(got), err)
			}
		}
	}

	model.Reference = r.Reference("v2")
	r.DesireModels(model)
	wait.Until(t, func() error {
		if m := n.model("m"); m.Reference != model.Reference || m.State != StateReady {
			return errors.New("the new image is " + m.State)
		}
		return nil
	})
	n.checkTree("m", peertest.ModelFiles(2))
	checkMounted()

	// A restart finds a damaged file. It is fetched again.
	n.stop()
	damaged := filepath.Join(dir, "weights", "a.safetensors")
	if err := os.Chmod(damaged, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(damaged, []byte("nothing"), 0o644); err != nil {
		t.Fatal(err)
	}
	n.start()
	if err := n.RestoreVolumes(map[string]string{"/pods/1": dir}); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if got, err := mounted.ReadFile("weights/a.safetensors"); err != nil || string(got) != string(peertest.ModelFiles(1)["weights/a.safetensors"]) {
			return errors.New("the file is not repaired")
		}
		return nil
	})
	checkMounted()
}

// TestReleaseDuringTransfer: the node stops fetching a model when the only Pod that waits for it is deleted.
func TestReleaseDuringTransfer(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if peertest.BlobOf(req) != "" {
			return peertest.RegistryDown(req)
		}
		return registryserver.Fault{}
	})
	n := r.newNode()
	v := csi.Volume{Target: "/pods/1", Image: r.Reference("v1")}
	if _, err := n.RequestVolume(wait.Context(t), v); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.AwaitVolume(ctx, v.Target); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if err := n.ReleaseVolume(v.Target); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if len(n.allTasks()) > 0 {
			return errors.New("the node still fetches the model")
		}
		return nil
	})
}

// TestVolumeTrouble: the reason in the events of a Pod appears once, and contains no address inside the region.
func TestVolumeTrouble(t *testing.T) {
	t.Parallel()
	const says = "registry reg.example.com wants a login for models/m (401 Unauthorized); set pullSecret for this registry"
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		pullapi.WriteError(w, http.StatusForbidden, "DENIED", says)
	}))
	t.Cleanup(refusing.Close)
	silent := "http://127.0.0.1:" + ports.Port(t)
	r := newRegion(t)
	r.SetTrackerDown(true)
	for address, want := range map[string]string{refusing.URL: says, silent: "the region's mirror does not answer"} {
		address = strings.TrimPrefix(address, "http://")
		n := r.newNode(func(c *Config) { c.Registries = transfer.Registries{Mirrors: []string{address, address}} })
		if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/1", Model: "m", Image: "reg.example.com/models/m:v1"}); err != nil {
			t.Fatal(err)
		}
		var got string
		wait.Until(t, func() error {
			if trouble := n.VolumeProgress("/pods/1").Trouble; trouble != nil {
				got = trouble.Error()
				return nil
			}
			return errors.New("the node reports no trouble yet")
		})
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestVolumeOfUnservedRegistry: an inline volume can name an image in a registry that the mirror does not serve. The
// error says what to do.
func TestVolumeOfUnservedRegistry(t *testing.T) {
	t.Parallel()
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		pullapi.WriteError(w, http.StatusNotFound, pullapi.CodeUpstream, "this mirror does not serve the registry")
	}))
	t.Cleanup(mirror.Close)
	n := newRegion(t).newNode(func(c *Config) {
		c.Registries = transfer.Registries{Mirrors: []string{strings.TrimPrefix(mirror.URL, "http://")}}
	})
	if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/1", Image: "reg.example.com/m:v1"}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.AwaitVolume(wait.Context(t), "/pods/1"); err == nil || !strings.Contains(err.Error(), "mirror does not serve: apply") {
		t.Errorf("%v", err)
	}
}

// TestVolumeWaitsForMirror: a Pod waits while the mirror is down, though the registry refuses a node without a login.
func TestVolumeWaitsForMirror(t *testing.T) {
	t.Parallel()
	silent := "http://127.0.0.1:" + ports.Port(t)
	r := newRegion(t)
	r.SetFault(peertest.RegistryRefuses)
	n := r.newNode(func(c *Config) { c.Registries.Mirrors = []string{strings.TrimPrefix(silent, "http://")} })
	if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/1", Image: r.Reference("v1")}); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, func() error {
		if n.VolumeProgress("/pods/1").Trouble == nil {
			return errors.New("the node reports no trouble yet")
		}
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.AwaitVolume(ctx, "/pods/1"); !errors.Is(err, context.Canceled) {
		t.Errorf("the Pod is refused: %v", err)
	}
}

// TestRestoreOnFullDisk: a node whose disk is full starts. Otherwise it could never make room there.
func TestRestoreOnFullDisk(t *testing.T) {
	t.Parallel()
	n := newRegion(t).newNode(func(c *Config) { c.Dir = filepath.Join(os.DevNull, "no folder") })
	tree := digest.FromString("mounted")
	if err := n.RestoreVolumes(map[string]string{"/pods/1": filepath.Join(n.dir, tree.Encoded())}); err != nil {
		t.Error(err)
	}
	if pins := n.store.Pins()[store.Mounted]; !slices.Equal(pins, []digest.Digest{tree}) {
		t.Errorf("the pins are %v", pins)
	}
}
