// Package pulls checks package endpoint against real containerd programs, without a cluster: every pull that works
// without Shoal's files works with them,
// also while parts of Shoal fail, and Shoal knows which folders containerd reads.
package pulls

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/endpoint"
)

const configFile = "/etc/containerd/config.toml"

// eachContainerd runs a test with the containerd of SHOAL_TOOLS, and with the programs in the list SHOAL_CONTAINERDS.
func eachContainerd(t *testing.T, test func(t *testing.T, program, version string)) {
	t.Helper()
	tools, others := os.Getenv("SHOAL_TOOLS"), os.Getenv("SHOAL_CONTAINERDS")
	if tools == "" || os.Geteuid() != 0 {
		t.Skip("this needs root and SHOAL_TOOLS: run make e2e-platforms")
	}
	for _, program := range append(filepath.SplitList(others), filepath.Join(tools, "containerd")) {
		out, err := exec.CommandContext(wait.Context(t), program, "--version").Output()
		fields := strings.Fields(string(out))
		if err != nil || len(fields) < 3 {
			t.Fatalf("%s --version: %s, %v", program, out, err)
		}
		version, _, _ := strings.Cut(strings.TrimPrefix(fields[2], "v"), "+")
		t.Run(version, func(t *testing.T) { test(t, program, version) })
	}
}

// node is a containerd whose /etc is root/etc.
type node struct {
	t     *testing.T
	root  string
	asked atomic.Int64 // requests for manifests that have reached the endpoint
}

func (n *node) write(files map[string]string) {
	n.t.Helper()
	for path, text := range files {
		if err := errors.Join(os.MkdirAll(filepath.Dir(n.root+path), 0o755), os.WriteFile(n.root+path, []byte(text), 0o644)); err != nil {
			n.t.Fatal(err)
		}
	}
}

// startNode starts containerd with the files. It reaches all registries through the proxy, if there is one.
func startNode(t *testing.T, program, proxy string, files map[string]string, env ...string) *node {
	t.Helper()
	root, err := os.MkdirTemp("", "pulls") //nolint:usetesting // the path of t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	n := &node{t: t, root: root}
	n.write(files)
	// The new mount namespace must not keep the disks of other tests in use.
	const script = `findmnt -rno TARGET | grep /TestPullsSurvive | xargs -r umount -l
		mount --bind "$1/etc" /etc && mount -t tmpfs none /run && mount -t tmpfs none /opt &&
		exec "$0" --config ` + configFile + ` --root "$1/root" --state "$1/state" --address "$1/socket" >"$1/log" 2>&1`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script, program, root)
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HTTPS_PROXY=" + proxy}, env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if log, _ := os.ReadFile(root + "/log"); t.Failed() {
			t.Logf("containerd:\n%s", log[max(0, len(log)-3000):])
		}
	})
	wait.Until(t, func() error { return n.crictl("images") })
	return n
}

func (n *node) crictl(args ...string) error {
	_, err := n.output(args...)
	return err
}

// output runs crictl.
func (n *node) output(args ...string) (string, error) {
	args = append([]string{"--config", os.DevNull, "--timeout", "30s", "--runtime-endpoint", "unix://" + n.root + "/socket"}, args...)
	out, err := exec.CommandContext(wait.Context(n.t), filepath.Join(os.Getenv("SHOAL_TOOLS"), "crictl"), args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return string(out), nil
}

// pull pulls the image of a registry as the kubelet does, and reports whether containerd has asked the endpoint.
func (n *node) pull(registry string) (asked bool, err error) {
	before := n.asked.Load()
	err = n.crictl("pull", registry+"/app:v1")
	return n.asked.Load() > before, err
}

// startShoal configures containerd for an endpoint that has no images, as for registries that the mirror does not serve.
func (n *node) startShoal(dir string) (stop func()) {
	n.t.Helper()
	id, err := endpoint.CreateIdentity(net.IPv4(127, 0, 0, 1))
	if err != nil {
		n.t.Fatal(err)
	}
	handler, err := endpoint.New(endpoint.Config{Node: n})
	if err != nil {
		n.t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(handler)
	server.TLS = id.ServerTLS()
	server.StartTLS()
	w := &endpoint.Watch{File: configFile, Dir: dir, Root: n.root, Target: &endpoint.Target{Address: server.URL, Identity: id}}
	ctx, cancel := context.WithCancel(n.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = w.Run(ctx) // without a Registerer, it has no error
	}()
	stop = func() {
		cancel()
		wait.Receive(n.t, "the end of the watch", done)
		server.Close()
	}
	n.t.Cleanup(stop)
	wait.For(n.t, "Shoal to configure containerd", w.Checked)
	return stop
}

// ClientManifest implements endpoint.Node.
func (n *node) ClientManifest(context.Context, string, string, string, string) (pullapi.Manifest, bool, error) {
	n.asked.Add(1)
	return pullapi.Manifest{}, false, nil
}

// OpenBlob implements endpoint.Node.
func (*node) OpenBlob(context.Context, string, string, digest.Digest, string) (pullapi.Blob, string, error) {
	return nil, "", pullapi.ErrNoRoute
}
