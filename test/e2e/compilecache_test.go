package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/test/cluster"
)

// engineScript builds in the folder that FlashInfer would use. The second rule has a log of dependencies, in which ninja
// keeps times to the nanosecond.
const engineScript = `set -e
dir=${FLASHINFER_WORKSPACE_BASE:-$HOME}/.cache/flashinfer
mkdir -p "$dir"; cd "$dir"
if [ ! -e build.ninja ]; then
  echo source > kernel.cu; echo header > kernel.h
  cat > build.ninja <<END
rule link
  command = cat \$in > \$out
rule compile
  command = cat \$in kernel.h > \$out && echo "\$out: $dir/kernel.h" > \$out.d
  depfile = \$out.d
  deps = gcc
build $dir/kernel.o: compile $dir/kernel.cu
build kernel.so: link $dir/kernel.o
END
fi
ninja; cat kernel.so /opt/kernels/*`

// importEngine gives nodes an image with ninja. Each further program gives it another digest.
func importEngine(t *testing.T, image, further string, nodes ...*cluster.Node) {
	files := cluster.Files{}
	for name := range strings.FieldsSeq("ninja sh tar id stat cp mkdir chmod cat sleep " + further) {
		file, err := exec.LookPath(name)
		must(t, err)
		files["/bin/"+name] = file
	}
	files["/opt/kernels/.of-image"] = files["/bin/id"]
	importPrograms(t, image, files, nil, nodes...)
}

// TestCompileCache: what ninja has built in one Pod needs no work in others.
func TestCompileCache(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	t.Run("Newest", func(t *testing.T) { testCompileCache(t, platformConfig{nodes: 2}) })
	t.Run("Oldest", func(t *testing.T) {
		if os.Getenv("SHOAL_PLATFORMS") == "" {
			t.Skip("SHOAL_PLATFORMS is not set: run make e2e-by-name")
		}
		testCompileCache(t, platformConfig{nodes: 2, kubernetes: "1.25", containerd: "1.6", helm: "3.14"})
	})
}

func testCompileCache(t *testing.T, cfg platformConfig) {
	p := newPlatform(t, cfg)
	one, two := p.cluster.Nodes[0], p.cluster.Nodes[1]
	p.run("kubectl", "create", "namespace", "other")
	p.install(map[string]any{"compileCaches": map[string]any{"namespaces": []string{"default", "other"}}})
	p.run("kubectl", "label", "nodes", "--all", "nvidia.com/gpu.product=A100")
	const image, otherImage, nothingToDo = "shoal.test/engine:1", "shoal.test/engine:2", "ninja: no work to do.\nsource\nheader\ntuned\n"
	importEngine(t, image, "", one, two)
	importEngine(t, otherImage, "ls", two)
	p.run("bin/shoal", "distribute", newModel("qwen", 1<<20).folder(t, "qwen"), "--timeout=3m")

	engine := func(name, image string, n *cluster.Node) *corev1.Pod {
		pod := p.restrictedReader(n)
		pod.Name, pod.Annotations = name, map[string]string{cacheuse.Annotation: "kernels"}
		pod.Spec.Volumes[0].VolumeSource, pod.Spec.TerminationGracePeriodSeconds = claim("qwen-v1"), new(int64(0))
		c := &pod.Spec.Containers[0]
		c.Image, c.Command, c.Args = image, []string{"sleep"}, []string{"infinity"}
		return pod
	}
	start := func(pod *corev1.Pod, event ...string) {
		t.Helper()
		if now := run(t, p.client, pod, false); !ready(now) {
			t.Fatal(describe(p.client, pod))
		}
		hears(t, p.client, pod, event...)
	}
	in := func(pod, script string) string {
		t.Helper()
		return p.run("kubectl", "exec", pod, "-c", "app", "--", "sh", "-c", script)
	}
	// awaitVersion waits until admission knows what a command has just changed.
	awaitVersion := func(text string) {
		t.Helper()
		p.installation.await(func() error {
			if pod, err := p.tryPod(engine("probe", image, one)); err != nil || !strings.Contains(pod.String(), text) {
				return fmt.Errorf("a new Pod does not have %q: %w", text, err)
			}
			return nil
		})
	}
	const noCache = `[ ! -e /root/.cache/flashinfer/kernel.so ] && [ ! -e /opt/kernels/tuned ] && [ -s /opt/kernels/.of-image ]`

	awaitVersion("has none called")
	builder := engine("builder", image, one)
	builder.Spec.SecurityContext, builder.Spec.Containers[0].Env = nil, []corev1.EnvVar{{Name: "HOME", Value: "/root"}}
	start(builder, `none called "kernels"`, "shoal cache save")
	p.expect(p.fails("bin/shoal", "cache", "save", "builder"), "none of the folders", "--folder")
	p.expect(in("builder", "umask 077; echo tuned > /opt/kernels/tuned; "+engineScript), "[2/2]")
	user := p.userOf("default", "developer", "*") // who may not read nodes
	p.run("kubectl", "create", "role", "exec", "--verb=get,create", "--resource=pods,pods/exec")
	p.run("kubectl", "create", "rolebinding", "exec", "--role=exec", "--user=developer")
	saved := p.run("bin/shoal", "cache", "save", "pod/builder", "--folder=/opt/kernels", user)
	t.Log(saved)
	p.expect(saved, "/root/.cache/flashinfer", "A100", "qwen-v1@sha256:", `shoal.dev/cache: "kernels"`)

	p.run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
	start(engine("warm", image, two), "Restored the compile cache kernels-v1")
	p.expect(in("warm", "id -u; "+engineScript), "1000\n"+nothingToDo)
	timeline := p.run("bin/shoal", "explain", "pod/warm")
	t.Log(timeline)
	p.expect(timeline, "\ncache ", "kernels-v1")
	const times = "cd /root/.cache/flashinfer && stat -c '%n %y' kernel.* build.ninja"
	p.expect(in("warm", times), in("builder", times))
	p.expect(in("warm", "echo changed > /root/.cache/flashinfer/kernel.h; "+engineScript), "[2/2]", "source\nchanged\n")
	start(engine("neighbour", image, two), "Restored")
	p.expect(in("neighbour", engineScript), nothingToDo)
	p.expect(in("builder", engineScript), nothingToDo)

	start(engine("other-image", otherImage, two), "starts without", "for the image "+image+", not "+otherImage)
	in("other-image", noCache)
	stranger := engine("stranger", image, two)
	stranger.Namespace, stranger.Spec.Volumes, stranger.Spec.Containers[0].VolumeMounts = "other", nil, nil
	start(stranger, `none called "kernels"`)
	p.expect(p.fails("kubectl", "patch", "mdist", "kernels-v1", "--type=merge", "-p", `{"spec":{"targets":{"clusters":{"namespaces":["other"]}}}}`),
		"stays in its namespace")

	// Another GPU starts cold, until it has its own version.
	p.run("kubectl", "label", "node", two.Name, "--overwrite", "nvidia.com/gpu.product=H100")
	start(engine("other-gpu", image, two), "starts without", "GPU type A100, not H100")
	p.expect(in("other-gpu", noCache+" || exit; echo for H100 > /opt/kernels/tuned; "+engineScript), "[2/2]")
	p.run("bin/shoal", "cache", "save", "other-gpu")
	p.expect(p.fails("bin/shoal", "cache", "save", "other-gpu", "--version=v2"), "a version never changes")
	start(engine("h100", image, two), "Restored the compile cache kernels-v2")
	p.expect(in("h100", engineScript), "no work to do", "for H100")
	start(engine("a100", image, one), "Restored the compile cache kernels-v1")

	importEngine(t, image, "ls", one)
	start(engine("moved-tag", image, one), "starts without", "for the image "+image+"@sha256:")
	in("moved-tag", noCache)

	p.run("kubectl", "patch", "mdist", "kernels-v2", "--type=merge", "-p", `{"spec":{"compileCache":{"bytes":8192}}}`)
	p.run("kubectl", "wait", "mrep/default.kernels-v2", "--for=jsonpath={.spec.compileCache.bytes}=8192")
	start(engine("too-large", image, two), "starts without", "larger than 8KiB")
	in("too-large", noCache)

	record := p.run("kubectl", "get", "mdist", "kernels-v2", "--output=jsonpath={.spec.compileCache}")
	junk := &sample{files: map[string][]byte{"cache.tar.zst": []byte("no archive")}}
	p.run("bin/shoal", "distribute", junk.folder(t, "kernels"), "--version=v3", "--label="+cacheuse.VersionLabel+"=kernels-v3")
	p.run("kubectl", "patch", "mdist", "kernels-v3", "--type=merge", "-p", `{"spec":{"compileCache":`+record+"}}")
	awaitVersion("kernels-v3")
	start(engine("damaged", image, two), "starts without", "kernels-v3 cannot be unpacked")
	in("damaged", noCache)

	p.run("kubectl", "delete", "mdist", "--selector=shoal.dev/cache=kernels", "--timeout=2m")
	p.expect(in("neighbour", engineScript), nothingToDo)

	if cfg.kubernetes != "" { // it has no admission policies
		return
	}
	const controller = "--as=system:serviceaccount:shoal-system:shoal-controller"
	p.run("kubectl", "create", "rolebinding", "reads", "--role=exec", "--serviceaccount=shoal-system:shoal-controller") // kubectl gets first
	for _, patch := range []string{
		`{"spec":{"containers":[{"name":"app","image":"other"}]}}`, `{"metadata":{"labels":{"a":"b"}}}`, `{"metadata":{"annotations":{"a":"b"}}}`,
	} {
		p.expect(p.fails("kubectl", "patch", "pod", "warm", controller, "-p", patch), "the controller changes only")
	}
}
