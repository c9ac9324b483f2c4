package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/test/cluster"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// copyTools are the commands of docs/push.md. SRC and DST are images without a scheme.
var copyTools = map[string][]string{
	"`shoal copy SRC DST`":                                            {"shoal copy SRC DST --from-plain-http --to-plain-http --state STATE"},
	"`crane copy SRC DST`":                                            {"crane copy --insecure SRC DST"},
	"`crane copy --platform linux/amd64 SRC DST`":                     {"crane copy --insecure --platform linux/amd64 SRC DST"},
	"`oras copy SRC DST`":                                             {"oras copy --from-plain-http --to-plain-http SRC DST"},
	"`skopeo copy --all --preserve-digests SRC DST`":                  {"skopeo copy --all --preserve-digests --src-tls-verify=false --dest-tls-verify=false docker://SRC docker://DST"},
	"`skopeo copy --all SRC DST`":                                     {"skopeo copy --all --src-tls-verify=false --dest-tls-verify=false docker://SRC docker://DST"},
	"`skopeo copy SRC DST`":                                           {"skopeo copy --src-tls-verify=false --dest-tls-verify=false docker://SRC docker://DST"},
	"`ctr image pull --all-platforms SRC`, then `ctr image push DST`": {"ctr -a SOCKET image pull --plain-http --all-platforms SRC", "ctr -a SOCKET image tag SRC DST", "ctr -a SOCKET image push --plain-http DST"},
}

// copied returns the name of the image in the registry to which it was copied.
const copied = "/copies/demo:v1"

// TestCopyTools makes each copy in the table of docs/push.md, and checks what two nodes get.
func TestCopyTools(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	w := newWorld(t)
	from, err := w.AddRegistry(t.Context(), "from", cluster.RegistryOptions{})
	if err != nil {
		t.Fatal(err)
	}
	shoal := shoalProgram(t)
	t.Setenv("PATH", strings.Join([]string{filepath.Dir(shoal), tools, os.Getenv("PATH")}, string(os.PathListSeparator)))
	t.Setenv("HOME", t.TempDir())
	files := map[string][]byte{"config.json": []byte("{}"), "sub/tokenizer.json": []byte("[]"), "model.safetensors": make([]byte, 20<<20)}
	if _, err := rand.Read(files["model.safetensors"]); err != nil { // new each time: skopeo remembers layers
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, content := range files {
		at := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, content, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	src := from.Host + "/models/demo:v1"
	command(t, "shoal", "push", dir, src, "--plain-http", "--state", t.TempDir())

	socket := startContainerd(t)
	// By row of the table. Each row has its own registry, because tools do not send blobs that a registry already has.
	copies := map[string]*cluster.Registry{}
	for row, lines := range copyTools {
		to, err := w.AddRegistry(t.Context(), fmt.Sprintf("to-%d", len(copies)), cluster.RegistryOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range lines {
			line = strings.NewReplacer("SRC", src, "DST", to.Host+copied, "SOCKET", socket, "STATE", t.TempDir()).Replace(line)
			command(t, strings.Fields(line)...)
		}
		if err := to.Collect(within(t)); err != nil {
			t.Fatal(err)
		}
		copies[row] = to
	}

	page, err := os.ReadFile("../../docs/push.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^\\| (`.*`) \\| (.*) \\|$").FindAllStringSubmatch(string(page), -1)
	if len(rows) != len(copies) {
		t.Errorf("the table has %d rows, and %d copies were made", len(rows), len(copies))
	}
	for i, row := range rows {
		t.Run(strings.ReplaceAll(row[1], "/", "_"), func(t *testing.T) {
			to := copies[row[1]]
			if to == nil {
				t.Fatal("the test makes no such copy")
			}
			image := to.Host + copied
			tracker := "http://" + local(t, shoal, "tracker", "tracker", "--plaintext", "--listen", "127.0.0.1:0")
			mirror := "http://" + local(t, shoal, "mirror", "mirror", "--plaintext", "--listen", "127.0.0.1:0", "--dir", t.TempDir(), "--upstream", to.Host+"=http://"+to.Host)
			pulled := filepath.Join(t.TempDir(), "pulled")
			command(t, "shoal", "pull", image, pulled, "--plain-http")
			sameFiles(t, pulled, files)
			for node, m := range deliver(t, shoal, tracker, mirror, image, i) {
				sameFiles(t, filepath.Join(node, "models", "by-name", m.Name), files)
				if m.Note == "" && row[2] != "model" || m.Note != "" && row[2] != "ordinary image" {
					t.Errorf("the table says that it arrives as %s, the node says %q", row[2], m.Note)
				}
			}
		})
	}
}

// deliver brings the image to two new nodes. It returns the report of each node by its folder.
func deliver(t *testing.T, shoal, tracker, mirror, image string, i int) map[string]wire.ModelProgress {
	t.Helper()
	model := wire.DesiredModel{Name: fmt.Sprintf("copy-%d", i), Reference: image}
	dirs := map[string]string{} // by node
	for k := range 2 {
		name := fmt.Sprintf("node-%d-%d", i, k)
		dirs[name] = t.TempDir()
		model.Nodes = append(model.Nodes, name)
		local(t, shoal, "swarm", "peer", "--plaintext", "--listen", fmt.Sprintf("127.0.0.%d:0", 2+k), "--name", name, "--dir", dirs[name],
			"--no-yield", "--tracker", tracker, "--mirror", mirror)
	}
	control, err := client.New(client.Config{URL: tracker})
	if err != nil {
		t.Fatal(err)
	}
	defer control.Close()
	if err := control.SetDesired(within(t), wire.Desired{Models: []wire.DesiredModel{model}}); err != nil {
		t.Fatal(err)
	}
	ready := map[string]wire.ModelProgress{}
	err = until(within(t), func(ctx context.Context) error {
		all, err := control.Progress(ctx)
		if err != nil {
			return err
		}
		for _, p := range all {
			for _, m := range p.Models {
				if m.Reference == image && m.State == "Ready" {
					ready[dirs[p.Node]] = m
				}
				err = errors.Join(err, fmt.Errorf("%s: %+v", p.Node, m))
			}
		}
		if len(ready) == len(dirs) {
			return nil
		}
		return errors.Join(errors.New("not every node has it"), err)
	})
	if err != nil {
		t.Fatal(err)
	}
	return ready
}

// startContainerd runs a containerd that only stores images. It returns the path of its socket.
func startContainerd(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "shoal-ctr-") //nolint:usetesting // a socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, "c.sock")
	config := fmt.Sprintf("version = 3\nroot = %q\nstate = %q\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\", \"io.containerd.cri.v1.images\", \"io.containerd.cri.v1.runtime\", \"io.containerd.nri.v1.nri\"]\n[grpc]\naddress = %q\n",
		filepath.Join(dir, "root"), filepath.Join(dir, "state"), socket)
	file := filepath.Join(dir, "config.toml")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "containerd", "--config", file)
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("containerd:\n%s", &log)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	err = until(within(t), func(ctx context.Context) error {
		return exec.CommandContext(ctx, "ctr", "-a", socket, "version").Run()
	})
	if err != nil {
		t.Fatal(err)
	}
	return socket
}

func command(t *testing.T, argv ...string) {
	t.Helper()
	if out, err := exec.CommandContext(within(t), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(argv, " "), err, out)
	}
}

// sameFiles checks that dir has exactly these files.
func sameFiles(t *testing.T, dir string, want map[string][]byte) {
	t.Helper()
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string][]byte{}
	err = filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		rel, err := filepath.Rel(dir, name)
		if err == nil {
			got[rel], err = os.ReadFile(name)
		}
		return err
	})
	if err != nil || !maps.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("%s holds other files than were pushed, %v", dir, err)
	}
}
