package e2e

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer"
)

// TestSanity runs Kubernetes' tests for CSI drivers with a peer that mounts a model. The peer has its own mount
// namespace.
func TestSanity(t *testing.T) {
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make e2e")
	}
	overlap(t)
	upstream := runRegistry(t, registryserver.Config{Dir: t.TempDir()})
	shoal := shoalProgram(t)
	model := t.TempDir()
	weights := make([]byte, 20<<20)
	_, _ = rand.Read(weights)
	for name, content := range map[string][]byte{"config.json": []byte("{}"), "model.safetensors": weights} {
		if err := os.WriteFile(filepath.Join(model, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	host := upstream.Addr().String()
	if out, err := exec.CommandContext(within(t), shoal, "push", model, host+"/m:1", "--allow-incomplete", "--state", t.TempDir()).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	root, err := os.MkdirTemp("", "csi") //nolint:usetesting // the path of a Unix socket has at most 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(root); err != nil {
			t.Error(err)
		}
	})
	kubelet, node := filepath.Join(root, "kubelet"), filepath.Join(root, "node")
	if err := os.MkdirAll(filepath.Join(kubelet, "pods"), 0o750); err != nil {
		t.Fatal(err)
	}
	inside := newMountNamespace(t)
	tracker := local(t, shoal, "tracker", "tracker", "--plaintext", "--listen", "127.0.0.1:0")
	argv := inside(shoal, "peer", "--plaintext", "--listen", "127.0.0.1:0", "--name", "n1", "--no-yield", "--dir", node, "--keep-free", "0",
		"--tracker", "http://"+tracker, "--upstream", host+"=http://"+host, "--kubelet-dir", kubelet)
	local(t, argv[0], "swarm", argv[1:]...)

	socket := filepath.Join(kubelet, "plugins_registry", "csi.shoal.dev.sock")
	if err := wait.Poll(within(t), func(context.Context) error { _, err := os.Stat(socket); return err }); err != nil {
		t.Fatal(err)
	}
	volumes := serveVolumes(t, root, host+"/m:1")
	for _, args := range [][]string{{"--ginkgo.focus=Identity Service"}, {"--ginkgo.focus=Node Service", "--csi.controllerendpoint=" + volumes}} {
		argv = inside(append([]string{
			filepath.Join(tools, "csi-sanity"), "--csi.endpoint=" + socket, "--csi.mountdir=" + filepath.Join(kubelet, "pods", "mount"),
			"--csi.stagingdir=" + filepath.Join(root, "staging"),
		}, args...)...)
		out, err := exec.CommandContext(within(t), argv[0], argv[1:]...).CombinedOutput()
		if err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		t.Logf("%s", out[max(0, len(out)-200):])
	}
}

// newMountNamespace returns the arguments that run a command in a new mount namespace. The namespace ends with the
// test.
func newMountNamespace(t *testing.T) func(argv ...string) []string {
	t.Helper()
	abs, err := filepath.Abs(filepath.Join(tools, "pause"))
	if err != nil {
		t.Fatal(err)
	}
	hold := exec.CommandContext(t.Context(), "unshare", "--mount", "--propagation", "private", abs)
	if err := hold.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = hold.Process.Kill()
		_ = hold.Wait() // killed
	})
	proc := "/proc/" + strconv.Itoa(hold.Process.Pid)
	err = wait.Poll(within(t), func(context.Context) error {
		name, err := os.ReadFile(proc + "/comm")
		if err == nil && strings.TrimSpace(string(name)) != "pause" {
			err = os.ErrNotExist
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(argv ...string) []string {
		return append([]string{"nsenter", "--mount=" + proc + "/ns/mnt", "--"}, argv...)
	}
}

// volumes is a CSI controller, because csi-sanity expects one that creates volumes. On Kubernetes, PersistentVolumes
// replace it.
type volumes struct {
	image string
	csi.UnimplementedControllerServer
}

// serveVolumes runs a CSI controller whose volumes all have the same image. It returns the path of its socket.
func serveVolumes(t *testing.T, dir, image string) string {
	t.Helper()
	socket := filepath.Join(dir, "volumes.sock")
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	csi.RegisterControllerServer(server, &volumes{image: image})
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		if err := wait.Receive(t, "the end of the CSI controller", ended); err != nil {
			t.Error(err)
		}
	})
	return socket
}

func (v *volumes) CreateVolume(_ context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{
		VolumeId: req.GetName(), VolumeContext: map[string]string{"model": "m", "image": v.image},
	}}, nil
}

func (v *volumes) DeleteVolume(context.Context, *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return &csi.DeleteVolumeResponse{}, nil
}

// TestUninstallUsedNode: if Shoal is removed from a node, the models that Pods use stay, and these Pods can still end.
func TestUninstallUsedNode(t *testing.T) {
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make e2e")
	}
	overlap(t)
	root, err := os.MkdirTemp("", "csi") //nolint:usetesting // the path of a Unix socket has at most 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(root); err != nil {
			t.Error(err)
		}
	})
	dir, tree := filepath.Join(root, "node"), "models/"+strings.Repeat("a", 64)
	target := filepath.Join(root, "kubelet", "pods", "1", "mount")
	if err := peer.ClaimFolder(dir); err != nil {
		t.Fatal(err)
	}
	for _, folder := range []string{filepath.Join(dir, tree), filepath.Join(dir, "blobs"), target} {
		if err := os.MkdirAll(folder, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	inside := newMountNamespace(t)
	mount := inside("mount", "--bind", filepath.Join(dir, tree), target)
	if out, err := exec.CommandContext(within(t), mount[0], mount[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	argv := inside(shoalProgram(t), "peer", "uninstall", "--dir", dir, "--containerd-config", filepath.Join(root, "none"))
	uninstall := exec.CommandContext(within(t), argv[0], argv[1:]...)
	var out strings.Builder
	uninstall.Stdout, uninstall.Stderr = &out, &out
	if err := uninstall.Start(); err != nil {
		t.Fatal(err)
	}
	connection, err := grpc.NewClient("unix://"+filepath.Join(root, "kubelet", "plugins_registry", "csi.shoal.dev.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	err = wait.Poll(within(t), func(ctx context.Context) error {
		_, err := csi.NewNodeClient(connection).NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: "v", TargetPath: target}, grpc.WaitForReady(true))
		return err
	})
	if err != nil {
		t.Error(err)
	}
	if err := uninstall.Wait(); err != nil {
		t.Errorf("%v: %s", err, &out)
	}
	if exists(dir) {
		t.Errorf("the models stay when no Pod uses them any more: %s", &out)
	}
}
