package e2e

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	// firstModel is the ModelDistribution of the README, and firstSize the size of its weights in these tests.
	firstModel = "qwen3-0.6b-v1"
	firstSize  = 100 << 20
	// registryDir is where a node has the images of the built-in registry.
	registryDir = "/var/lib/shoal/built-in-registry/data/registry"
)

// firstUser is somebody with a cluster, a model hub, and no registry.
type firstUser struct {
	*installation
	world    *cluster.World
	hub      *modelhubtest.Server
	hubFault *atomic.Pointer[func(*http.Request) faults.Fault]
}

func newFirstUser(t testing.TB, nodes int) firstUser {
	t.Helper()
	w := newWorld(t)
	c, client := addCluster(t, w, "one", nodes)
	u := firstUser{installation: newInstallation(t, c, client), world: w, hubFault: new(atomic.Pointer[func(*http.Request) faults.Fault])}
	u.hub = modelhubtest.Start(modelhubtest.Config{
		Listen: func() net.Listener { return new(sample).listen(t) },
		Faults: func(r *http.Request) faults.Fault {
			if fault := u.hubFault.Load(); fault != nil {
				return (*fault)(r)
			}
			return faults.Fault{}
		},
	})
	t.Cleanup(u.hub.Close)
	u.env = []string{"HF_ENDPOINT=" + u.hub.HuggingFace, "XDG_CACHE_HOME=" + t.TempDir()}
	return u
}

// in returns the same user for a subtest.
func (u firstUser) in(t *testing.T) firstUser {
	i := *u.installation
	i.t, u.installation = t, &i
	return u
}

// newModel returns a model of about size bytes, whose content follows from its name.
func newModel(name string, size int) *sample {
	m := &sample{files: map[string][]byte{"config.json": fmt.Appendf(nil, `{"name":%q}`, name)}}
	for k := range 2 {
		file, content := fmt.Sprintf("weights-%d.bin", k), make([]byte, size/2)
		_, _ = rand.NewChaCha8(sha256.Sum256([]byte(name + file))).Read(content) // never fails
		m.files[file] = content
	}
	return m
}

// folder writes the files to a new folder with this name.
func (s *sample) folder(t testing.TB, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	must(t, os.Mkdir(dir, 0o755))
	for file, content := range s.files {
		must(t, os.WriteFile(filepath.Join(dir, file), content, 0o644))
	}
	return dir
}

// importBusybox imports a stand-in for the image of the README's Pods.
func importBusybox(t testing.TB, nodes ...*cluster.Node) {
	t.Helper()
	importPrograms(t, busyboxImage, cluster.Files{"/bin/find": "/usr/bin/find", "/bin/sha256sum": "/usr/bin/sha256sum"}, nil, nodes...)
}

// TestFirstModel runs the commands of the README in a cluster without a StorageClass, for a model on a hub and for a
// folder. The other subtests use the same installation.
func TestFirstModel(t *testing.T) {
	overlapFirst(t)
	u := newFirstUser(t, 2)
	build, install, distribute, pod := readmeLines(t)
	u.follow(build)
	importReader(t, u.cluster.Nodes...)
	importBusybox(t, u.cluster.Nodes...)
	var disk unix.Statfs_t
	must(t, unix.Statfs(os.TempDir(), &disk))
	if disk.Bavail < disk.Blocks/4 {
		t.Logf("this machine has too little free space for the default of peer.keepFree: adding %s", room)
		install += " " + room
	}
	onHub, inFolder := newModel("on the hub", firstSize), newModel("in a folder", firstSize)
	u.hub.Commit("Qwen/Qwen3-0.6B", onHub.files)
	u.hub.Commit(exampleModel, onHub.files)
	_, forFolder, _ := strings.Cut(distribute, "# or a folder: ")
	forFolder = strings.Replace(forFolder, "./Qwen3-0.6B", inFolder.folder(t, "Qwen3-0.6B"), 1)

	began := time.Now()
	u.follow([]string{install + " --set byName.huggingFaceEndpoint=" + u.hub.HuggingFace})
	installed := time.Since(began)
	first := func(t *testing.T, command string, model *sample) {
		u, began := u.in(t), time.Now()
		u.follow([]string{command, pod})
		u.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/first-model", "--timeout=3m")
		t.Logf("a Pod has read all of %d MiB after %.0f s, of which helm install took %.0f s (target: 60 s)",
			firstSize>>20, (installed + time.Since(began)).Seconds(), installed.Seconds())
		read := u.run("kubectl", "logs", "first-model")
		for name, content := range model.files {
			if !strings.Contains(read, fmt.Sprintf("%x  /model/%s\n", sha256.Sum256(content), name)) {
				t.Errorf("the Pod does not read %s as it is:\n%s", name, read)
			}
		}
		u.expect(u.condition(firstModel, "Durable"), "False", "no default StorageClass", "registry.storage.className")
		u.run("kubectl", "delete", "pod", "first-model")
	}
	for _, step := range []struct {
		name string
		test func(firstUser, *testing.T)
	}{
		{"Hub", func(u firstUser, t *testing.T) {
			first(t, distribute, onHub)
			u.await(func() error {
				nodes := u.nodesOf(firstModel) // the Pod has ended, and its copy stays
				for _, n := range nodes {
					if n.Bytes > firstSize {
						return nil
					}
				}
				return fmt.Errorf("shoal status --nodes lists no node with the model: %+v", nodes)
			})
			u.isHealthy()
			u.run("kubectl", "delete", "mdist", firstModel)
			u.expect(u.run("bin/shoal", "status"), "default/qwen3-0.6b:v1", "goes when its room is needed")
			u.deleteRetained()
			u.awaitStored(0, 1<<20)
		}},
		{"ByName", func(u firstUser, t *testing.T) {
			// The registry has room for two versions of a model at the default limit, and for what it keeps free.
			volume := map[bool]string{false: "270Gi", true: "220Gi"}[strings.Contains(install, room)]
			u.in(t).expect(u.run("kubectl", "get", "pvc", "shoal-registry", "--namespace", shoalNS, "--output=jsonpath={.spec.resources}"), volume)
			u.awaitAdmission()
			u.follow([]string{applyByName})
			u.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/by-name", "--timeout=3m")
			for _, content := range onHub.files {
				u.expect(u.run("kubectl", "logs", "by-name"), fmt.Sprintf("%x", sha256.Sum256(content)))
			}
			u.run("kubectl", "delete", "pod/by-name", "mdist/"+claimOfHubModel(exampleModel))
			u.awaitStored(0, 1<<20)
		}},
		{"Folder", func(_ firstUser, t *testing.T) { first(t, forFolder, inFolder) }},
		{"Isolation", func(u firstUser, t *testing.T) { u.testIsolation(t, inFolder) }},
		{"Refusals", func(u firstUser, t *testing.T) { u.testRefusals(t, forFolder) }},
		{"Faults", func(u firstUser, t *testing.T) { u.testFaults(t, forFolder) }},
		{"Deletion", firstUser.testDeletion},
		{"OwnRegistry", firstUser.testOwnRegistry},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.test(u.in(t), t) }) {
			return // each step continues with the models of the one before
		}
	}
}

// testRefusals: nothing is left of a model that does not fit, and a version keeps its files.
func (u firstUser) testRefusals(t *testing.T, forFolder string) {
	huge := newModel("huge", 2).folder(t, "huge")
	must(t, os.Truncate(filepath.Join(huge, "weights-0.bin"), 8<<40))
	u.expect(u.fails("bin/shoal", "distribute", huge), "needs 8", "registry.storage.size", "default/huge-v1 deleted")

	u.expect(u.run("/bin/sh", "-c", forFolder), "exists", "claimName: \""+firstModel)
	u.expect(u.fails("bin/shoal", "distribute", newModel("other", 1<<10).folder(t, "Qwen3-0.6B")), "other files", "--version")
	u.expect(u.fails("bin/shoal", "distribute", "hf://Qwen/Qwen3-0.6B"), "exists with another model")
	u.expect(u.fails("bin/shoal", "distribute", "hf://Qwen/missing"), "Qwen/missing", "--secret")
	u.run("kubectl", "delete", "mdist", "missing-v1")
	u.expect(u.condition(firstModel, "Ready"), "True")
}

// testDeletion: uploaded files follow deletionPolicy. An object from Git waits for its files.
func (u firstUser) testDeletion(t *testing.T) {
	u.run("kubectl", "delete", "mdist", firstModel)
	u.awaitStored(firstSize, firstSize+2<<20)
	u.expect(u.run("bin/shoal", "status"), "kept as a last copy: it was uploaded")
	other := newModel("replacement", 4<<20)
	dir := other.folder(t, "Qwen3-0.6B")
	u.expect(u.fails("bin/shoal", "distribute", dir), "exists already with other content", "--replace", "deleted")
	u.run("bin/shoal", "distribute", dir, "--replace", "--deletion-policy=Delete")
	server := reader("server", u.cluster.Nodes[0].Name, claim(firstModel))
	server.Spec.Containers[0].Args = []string{"serve"}
	run(t, u.client, server, false)
	u.run("kubectl", "delete", "mdist", firstModel) // the claim stays for its Pod, and the image for the claim
	u.run("kubectl", "delete", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=controller")
	other.reads(t, u.client, reader("late", u.cluster.Nodes[1].Name, claim(firstModel)))
	u.awaitStored(4<<20, 5<<20)
	u.run("kubectl", "delete", "pod/server", "pod/late")
	u.awaitStored(0, 1<<20)

	u.run("kubectl", "apply", "--filename", "examples/uploaded-model.yaml")
	u.awaitCondition("my-model-v1", "Ready", "False", "shoal distribute FOLDER")
	u.run("bin/shoal", "distribute", other.folder(t, "my-model"))
	u.run("kubectl", "diff", "--filename", "examples/uploaded-model.yaml")
}

// testOwnRegistry: a registry that is named later gets the same image, and the built-in one frees its space.
func (u firstUser) testOwnRegistry(t *testing.T) {
	model, services := newModel("moved", 20<<20), newSample(t, 1, nil)
	u.hub.Commit("team/moved", model.files)
	u.run("bin/shoal", "distribute", "hf://team/moved")
	digest := u.field("moved-v1", "digest")
	u.hubFault.Store(new(func(*http.Request) faults.Fault { return faults.Fault{Status: http.StatusNotFound} }))
	defer u.hubFault.Store(nil)

	services.secrets(u.installation)
	u.upgrade(map[string]any{"hub": map[string]any{"reach": services.reach}, "mirror": map[string]any{"reach": services.reach}})
	for _, name := range []string{"moved-v1", "my-model-v1"} {
		u.run("kubectl", "patch", "mdist", name, "--type=merge", "--patch", `{"spec":{"targets":{"registries":[{"namespace":"qwen",
			"secret":"push-secret","pullSecret":"push-secret",
			"options":{"type":"ACR","instanceId":"cri-xxxxx","instanceName":"model-distribution","region":"cn-hangzhou"}}]}}}`)
	}
	u.run("kubectl", "wait", "--timeout=3m", "--for=jsonpath={.status.clusters[0].reference}="+hangzhouHost+"/qwen/moved@"+digest, "mdist/moved-v1")
	u.await(func() error { // first, because it was Synced before the patch, too
		if reference := u.field("my-model-v1", "registries[0].reference"); !strings.Contains(reference, hangzhouHost) {
			return fmt.Errorf("the uploaded model is at %q, want it in %s", reference, hangzhouHost)
		}
		return nil
	})
	u.awaitCondition("my-model-v1", "Synced", "True")
	u.awaitStored(4<<20, 5<<20) // the uploaded model is the source of its object
	model.reads(t, u.client, reader("moved", "", claim("moved-v1")))
	if c := u.condition("moved-v1", "Durable"); strings.TrimSpace(c) != "" {
		t.Errorf("the object does not use the built-in registry, but says: %s", c)
	}
}

// fails runs a command that has to fail, and returns its output.
func (i *installation) fails(argv ...string) string {
	i.t.Helper()
	ctx := within(i.t)
	out, err := i.command(ctx, argv...).CombinedOutput()
	if err == nil || ctx.Err() != nil {
		i.t.Fatalf("%v did not fail: %v\n%s", argv, err, out)
	}
	i.t.Logf("$ %s\n%s", strings.Join(argv, " "), out)
	return string(out)
}

func (i *installation) expect(text string, words ...string) {
	i.t.Helper()
	if !containsAll(text, words) {
		i.t.Errorf("want %q in: %s", words, text)
	}
}

// field returns a field of the status of a ModelDistribution. name may be NAMESPACE/NAME.
func (i *installation) field(name, path string) string {
	i.t.Helper()
	namespace, short, ok := strings.Cut(name, "/")
	if !ok {
		namespace, short = "default", name
	}
	return i.run("kubectl", "get", "mdist", short, "--namespace", namespace, "--output=jsonpath={.status."+path+"}")
}

// condition returns the status and the message of a condition.
func (i *installation) condition(name, kind string) string {
	i.t.Helper()
	return i.field(name, fmt.Sprintf("conditions[?(@.type=='%s')]['status','message']", kind))
}

func (i *installation) awaitCondition(name, kind string, words ...string) {
	i.t.Helper()
	i.await(func() error {
		if found := i.condition(name, kind); !containsAll(found, words) {
			return fmt.Errorf("%s of %s: want %q in: %s", kind, name, words, found)
		}
		return nil
	})
	i.t.Logf("%s: %s %s", name, kind, i.condition(name, kind))
}

func (i *installation) await(try func() error) {
	i.t.Helper()
	if err := until(within(i.t), func(context.Context) error { return try() }); err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
}

// registryNode returns the node whose disk the built-in registry uses.
func (i *installation) registryNode() (node *cluster.Node) {
	i.t.Helper()
	i.await(func() error {
		name := i.run("kubectl", "get", "pv", "shoal-registry", "--ignore-not-found", `--output=jsonpath={.metadata.annotations.shoal\.dev/node}`)
		for _, node = range i.cluster.Nodes {
			if node.Name == name {
				return nil
			}
		}
		return errors.New("the volume of the registry has no node")
	})
	return node
}

// deleteRetained deletes the retained images of all namespaces.
func (i *installation) deleteRetained() {
	i.t.Helper()
	for name := range strings.FieldsSeq(i.run("kubectl", "get", "retainedimages", "-A", "--output=jsonpath={..spec.image.name}")) {
		i.run("bin/shoal", "delete-image", name)
	}
}

// freeUnused frees a model once it has had no Pod for byName.idleTime, as if its namespace needed the room.
func (i *installation) freeUnused(name string) {
	i.t.Helper()
	i.run("kubectl", "wait", `--for=jsonpath={.metadata.annotations.shoal\.dev/idle}`, "mdist/"+name, "--timeout=3m")
	i.run("kubectl", "annotate", "--overwrite", "mdist/"+name, "shoal.dev/idle=room-needed")
	i.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Idle", "mdist/"+name, "--timeout=3m")
}

// awaitStored waits until the built-in registry takes between least and most bytes of its disk.
func (i *installation) awaitStored(least, most int64) {
	i.t.Helper()
	node := i.registryNode()
	i.await(func() error {
		var size int64
		out, err := node.Run(within(i.t), "du", "--summarize", "--block-size=1", registryDir)
		if _, scanErr := fmt.Sscan(out, &size); err != nil || scanErr != nil || size < least || size > most {
			return errors.Join(err, fmt.Errorf("the registry should take %d to %d bytes: %s", least, most, out))
		}
		return nil
	})
}
