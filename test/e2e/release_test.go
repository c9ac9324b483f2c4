package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/testkit/remedy"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// released returns the path of a file of make release. VERSION in its name is replaced.
func released(t *testing.T, name string) string {
	t.Helper()
	dir := os.Getenv("SHOAL_RELEASE")
	if dir == "" {
		t.Skip("run make test-release")
	}
	return filepath.Join(dir, strings.ReplaceAll(name, "VERSION", strings.TrimPrefix(charts.Version(), "v")))
}

// outputIn runs a command in a folder, and returns its output.
func outputIn(t testing.TB, dir string, argv ...string) string {
	t.Helper()
	cmd := exec.CommandContext(wait.Within(t, buildPatience), argv[0], argv[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", argv, err, out)
	}
	return strings.TrimSpace(string(out))
}

// TestReleaseFiles: a release has an archive and an SBOM for each platform, and a checksum for each file.
func TestReleaseFiles(t *testing.T) {
	sums, err := os.ReadFile(released(t, "checksums.txt"))
	must(t, err)
	want := []string{"shoal-VERSION.tgz", "shoal_VERSION_image.tar"}
	for _, platform := range []string{"linux_amd64.tar.gz", "linux_arm64.tar.gz", "darwin_amd64.tar.gz", "darwin_arm64.tar.gz", "windows_amd64.zip"} {
		want = append(want, "shoal_VERSION_"+platform, "shoal_VERSION_"+platform+".spdx.json")
	}
	for _, name := range want {
		file := released(t, name)
		content, err := os.ReadFile(file)
		must(t, err)
		if line := fmt.Sprintf("%x  %s\n", sha256.Sum256(content), filepath.Base(file)); !strings.Contains(string(sums), line) {
			t.Errorf("checksums.txt lacks %s", line)
		}
		if strings.HasSuffix(name, ".json") && !strings.Contains(string(content), "pkg:golang/oras.land/oras-go/v2@") {
			t.Errorf("%s does not list the modules of the program", name)
		}
	}
	if all, err := os.ReadDir(released(t, "")); err != nil || len(all) != len(want)+1 {
		t.Errorf("the release has other files: %v %v", all, err)
	}
}

// TestReleaseProgram: the program from an archive, and the one from make install in a clone, run the
// demo outside of the checkout and without root.
func TestReleaseProgram(t *testing.T) {
	archive := released(t, "shoal_VERSION_linux_"+runtime.GOARCH+".tar.gz")
	repository, commit := outputIn(t, root, "pwd"), outputIn(t, root, "git", "rev-parse", "HEAD")
	for name, install := range map[string]func(t *testing.T, dir string){
		"archive": func(t *testing.T, dir string) {
			outputIn(t, dir, "tar", "-xzf", archive)
			outputIn(t, dir, "bash", "-n", "completions/shoal.bash")
			outputIn(t, dir, "grep", "--quiet", "shoal-push", "man/shoal.1")
		},
		"make install": func(t *testing.T, dir string) {
			clone := t.TempDir()
			outputIn(t, clone, "git", "clone", "--quiet", "--depth=1", "file://"+repository, ".")
			outputIn(t, clone, "make", "install", "GOBIN="+dir)
			must(t, os.RemoveAll(clone))
		},
	} {
		t.Run(name, func(t *testing.T) {
			const nobody = 65534
			home, err := os.MkdirTemp("", "shoal-user-") //nolint:usetesting // only root may enter those of t.TempDir
			must(t, err)
			t.Cleanup(func() { must(t, disk.RemoveTree(home)) })
			install(t, home)
			must(t, os.Chown(home, nobody, nobody))
			shoal := func(args ...string) string {
				cmd := exec.CommandContext(within(t), filepath.Join(home, "shoal"), args...)
				cmd.Dir, cmd.Env, cmd.Stderr = home, []string{"HOME=" + home}, t.Output()
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
				out, err := cmd.Output()
				must(t, err)
				return strings.TrimSpace(string(out))
			}
			if version := shoal("version"); !strings.Contains(version, charts.Version()) || !strings.Contains(version, commit) {
				t.Errorf("%q names another release than %s at %s", version, charts.Version(), commit)
			}
			out := shoal("demo", "--json")
			var result struct{ Verified bool }
			if err := json.Unmarshal([]byte(out[strings.LastIndexByte(out, '\n')+1:]), &result); err != nil || !result.Verified {
				t.Errorf("the demo prints %s (%v)", out, err)
			}
		})
	}
}

// TestReleaseInOneCommand: a stranger installs a published release with the README's command, and an annotated Pod
// runs in a new namespace. make deploy then replaces it by the checkout. The node has no image of Shoal before.
func TestReleaseInOneCommand(t *testing.T) {
	released(t, "")
	u := newFirstUser(t, 1)
	home, err := u.world.AddRegistry(within(t), "home", cluster.RegistryOptions{TLS: true})
	must(t, err)
	const trust = `mkdir -p "/etc/containerd/certs.d/$0" && cp "$1" "/etc/containerd/certs.d/$0/ca.crt"`
	u.run(u.cluster.Nodes[0].Inside("/bin/sh", "-ec", trust, home.Host, home.CAFile)...)
	u.env = append(u.env, "SSL_CERT_FILE="+home.CAFile, "XDG_CACHE_HOME="+os.Getenv("XDG_CACHE_HOME"))
	slowly := func(dir string, argv ...string) {
		t.Helper()
		cmd := u.command(wait.Within(t, buildPatience), argv...)
		if dir != "" {
			cmd.Dir = dir
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s\n%s", argv, err, out, u.state())
		}
	}
	slowly("", "make", "publish", "REGISTRY="+home.Host+"/team")

	install := remedy.ReadmeInstallation(t, root, "oci://"+home.Host+"/team/charts/shoal")
	// The test's world has a small disk, and its own Hugging Face.
	values := " " + room + " --set byName.huggingFaceEndpoint=" + u.hub.HuggingFace
	slowly(t.TempDir(), "/bin/sh", "-ec", install+values)

	weights := safetensors("tiny", 1<<20)
	u.hub.Commit("Acme/Tiny", map[string][]byte{"model.safetensors": weights})
	importReader(t, u.cluster.Nodes...)
	reads := func(name string) {
		t.Helper()
		u.awaitAdmission()
		u.run("kubectl", "create", "namespace", name)
		u.run("kubectl", "wait", "--for=create", "serviceaccount/default", "--namespace", name, "--timeout=3m")
		u.expect(logs(t, u.client, run(t, u.client, annotated(name, name, "hf://Acme/Tiny"), true)), fmt.Sprintf("%x", sha256.Sum256(weights)))
	}
	reads("of-release")

	slowly("", "make", "deploy", "REGISTRY="+home.Host+"/mine", "IMAGE_PLATFORMS=linux/"+runtime.GOARCH, "VALUES="+values)
	u.expect(u.run("kubectl", "get", "deployment/shoal-controller", "--namespace", shoalNS, "--output=wide"), home.Host+"/mine/shoal:")
	reads("of-checkout")
}

// TestReleaseChart: the packaged chart and the image of a release bring a model to a Pod.
func TestReleaseChart(t *testing.T) {
	chart, image := released(t, "shoal-VERSION.tgz"), released(t, "shoal_VERSION_image.tar")
	w := newWorld(t)
	s := newSample(t, 1<<20, nil)
	c, client := addCluster(t, w, "one", 1)
	i, node := newInstallation(t, c, client), c.Nodes[0]
	must(t, node.Import(within(t), image))
	importReader(t, node)
	i.run("kubectl", "create", "namespace", shoalNS)
	s.secrets(i)
	i.run("helm", "install", "shoal", chart, "--namespace", shoalNS, room, "--wait", "--timeout=5m", "--values", i.file(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"},
		"hub":     map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
	}))
	i.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+sampleName, "--timeout=3m")
	s.reads(t, client, reader("reader", node.Name, claim(sampleName)))
	version := i.run("kubectl", "--namespace", shoalNS, "exec", "deployment/shoal-controller", "--", "/shoal", "version")
	if commit := outputIn(t, root, "git", "rev-parse", "HEAD"); !strings.Contains(version, commit) {
		t.Errorf("the image has %s, want the revision %s", version, commit)
	}
}
