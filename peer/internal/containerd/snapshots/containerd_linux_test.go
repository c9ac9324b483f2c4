package snapshots

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/shoal-project/shoal/internal/model"
)

// eachContainerd runs a test with the containerd of SHOAL_TOOLS, and with the programs in the list SHOAL_CONTAINERDS.
// header begins a configuration, and ends in the table that names the snapshotter.
func eachContainerd(t *testing.T, test func(t *testing.T, program, header string)) {
	tools, others := os.Getenv("SHOAL_TOOLS"), os.Getenv("SHOAL_CONTAINERDS")
	if tools == "" || others == "" || os.Geteuid() != 0 {
		t.Skip("this needs root, SHOAL_TOOLS and SHOAL_CONTAINERDS: run make e2e-platforms")
	}
	for _, program := range append(filepath.SplitList(others), filepath.Join(tools, "containerd")) {
		out, err := exec.CommandContext(t.Context(), program, "--version").Output()
		fields := strings.Fields(string(out))
		if err != nil || len(fields) < 3 {
			t.Fatalf("%s --version: %s, %v", program, out, err)
		}
		header := "version = 3\n[plugins.'io.containerd.cri.v1.images']\n"
		if strings.HasPrefix(strings.TrimPrefix(fields[2], "v"), "1.") {
			header = "version = 2\n[plugins.'io.containerd.grpc.v1.cri'.containerd]\n"
		}
		t.Run(fields[2], func(t *testing.T) { test(t, program, header) })
	}
}

// startContainerd starts containerd in a new folder, for which {dir} stands in its configuration.
func startContainerd(t *testing.T, program, config string) (c *Client, dir string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "snapshots") //nolint:usetesting // the path of t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.WriteFile(dir+"/config.toml", []byte(strings.ReplaceAll(config, "{dir}", dir)), 0o644); err != nil {
		t.Fatal(err)
	}
	const script = `for d in /etc /run /opt; do mount -t tmpfs none $d || exit; done
		exec "$0" --config "$1/config.toml" --root "$1/root" --state "$1/state" --address "$1/socket" >"$1/log" 2>&1`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script, program, dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if log, _ := os.ReadFile(dir + "/log"); t.Failed() {
			t.Logf("containerd:\n%s", log[max(0, len(log)-3000):])
		}
	})
	if c, err = New(dir + "/socket"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		_, err := c.images.ImageFsInfo(ctx, &cri.ImageFsInfoRequest{}, grpc.WaitForReady(true))
		if err == nil {
			return c, dir
		}
		select {
		case <-ctx.Done():
			t.Fatal(err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// oneFile returns an image with one layer.
func oneFile(t *testing.T) Image {
	t.Helper()
	file, dir := model.TarFile{Path: "config.json", Size: 2}, t.TempDir()
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	err := w.WriteHeader(&tar.Header{Name: file.Path, Size: file.Size, Mode: int64(file.Mode())})
	_, written := w.Write([]byte("{}"))
	stored := os.WriteFile(filepath.Join(dir, file.Path), []byte("{}"), os.FileMode(file.Mode()))
	if err := errors.Join(err, written, w.Close(), stored); err != nil {
		t.Fatal(err)
	}
	desc := ocispec.Descriptor{
		MediaType: ocispec.MediaTypeImageLayer, Digest: digest.FromBytes(layer.Bytes()), Size: int64(layer.Len()),
	}
	open := func(context.Context) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(layer.Bytes())), nil }
	return Image{Manifest: digest.FromString("manifest"), Dir: dir, Layers: []Layer{{desc, []model.TarFile{file}, open}}}
}

// TestProxySnapshotter: the root of a snapshotter says nothing about its name. containerd 1.6 ignores the exports.
func TestProxySnapshotter(t *testing.T) {
	const config = `snapshotter = "soci"
[proxy_plugins.soci]
type = "snapshot"
address = "{dir}/soci.sock"
[proxy_plugins.soci.exports]
root = "{dir}/soci-snapshotter-grpc"
`
	eachContainerd(t, func(t *testing.T, program, header string) {
		c, dir := startContainerd(t, program, header+config)
		got, err := c.findLayout(inNamespace(t.Context()))
		if err != nil || got.snapshotter != "soci" || got.contentFolder != dir+"/root/io.containerd.content.v1.content" {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}

// TestSecondCopy: containerd unpacks nothing without room, and the room is asked for where it writes.
func TestSecondCopy(t *testing.T) {
	const config = `snapshotter = "native"
[plugins."io.containerd.snapshotter.v1.native"]
root_path = "{dir}/elsewhere"
`
	eachContainerd(t, func(t *testing.T, program, header string) {
		c, dir := startContainerd(t, program, header+config)
		image, noRoom := oneFile(t), errors.New("no room")
		copies := func() int {
			found, _ := filepath.Glob(dir + "/elsewhere/snapshots/*/config.json")
			return len(found)
		}
		var asked Need
		image.Reserve = func(_ context.Context, need Need) error { asked = need; return noRoom }
		if _, err := c.Prepare(t.Context(), image); !errors.Is(err, noRoom) || copies() != 0 {
			t.Errorf("without room, there are %d copies: %v", copies(), err)
		}
		if size := image.Layers[0].Size; asked.Unpacked != size || asked.Blob != size || !isFolder(asked.SnapshotFolder) {
			t.Errorf("the need is %+v", asked)
		}
		image.Reserve = func(context.Context, Need) error { return nil }
		prepared, err := c.Prepare(t.Context(), image)
		if err != nil || !strings.Contains(prepared.SecondCopy, "snapshotter native") || copies() != 1 {
			t.Errorf("with room, there are %d copies: %+v, %v", copies(), prepared, err)
		}
		if bytes, _, err := c.UnusedImages(t.Context(), nil); bytes != 0 || err != nil {
			t.Errorf("unused images have %d bytes: %v", bytes, err)
		}
	})
}
