package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/probe"
)

// TestWhatIsKept: a team gets its uploads back, names them in Pods, keeps a model for good, and sees what was saved.
func TestWhatIsKept(t *testing.T) {
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.install(map[string]any{"byName": map[string]any{"huggingFaceEndpoint": u.hub.HuggingFace, "maxSize": "16Mi"}})
	u.awaitAdmission()
	u.run("kubectl", "create", "namespace", "b")
	for _, step := range []struct {
		name string
		test func(firstUser, *testing.T)
	}{
		{"Saving", firstUser.testSaving},
		{"Keep", firstUser.testKeep},
		{"Pull", firstUser.testPull},
		{"NamedUpload", firstUser.testNamedUpload},
	} {
		t.Run(step.name, func(t *testing.T) {
			u := u.in(t)
			step.test(u, t)
			u.run("kubectl", "delete", "pods", "--all")
			u.run("kubectl", "delete", "mdist", "--all")
			u.deleteRetained()
			u.awaitStored(0, 1<<20)
		})
	}
}

// serving returns an annotated Pod that keeps running.
func serving(name, annotation string) *corev1.Pod {
	pod := annotated("default", name, annotation)
	pod.Spec.Containers[0].Args = []string{"serve"}
	return pod
}

// testSaving: three Pods mount a model that its source has sent once. After a restart, the peer counts only a new Pod.
func (u firstUser) testSaving(t *testing.T) {
	const size = 8 << 20
	model, node := newModel("saved", size), u.cluster.Nodes[0]
	u.hub.Commit("Acme/Saved", model.files)
	hasMounted := func(copies int) {
		t.Helper()
		u.await(func() error {
			got, err := u.metric(within(t), node, "shoal_peer_mounted_bytes_total")
			if err == nil && int(got)/size != copies {
				err = fmt.Errorf("%.0f bytes are mounted, want %d times %d", got, copies, size)
			}
			return err
		})
	}
	for i := range 3 {
		run(t, u.client, serving(fmt.Sprint("server-", i), "hf://Acme/Saved"), false)
	}
	u.run("kubectl", "wait", "--for=condition=Packaged", "mdist/"+claimOfHubModel("Acme/Saved"), "--timeout=3m")
	hasMounted(3)
	controllers, err := u.client.CoreV1().Pods(shoalNS).List(within(t), metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=controller"})
	must(t, err)
	page, err := pageOnNode(within(t), node, controllers.Items[0].Status.PodIP, "/metrics")
	must(t, err)
	read, err := probe.Metric(page, "shoal_source_read_bytes_total")
	must(t, err)
	if sent := u.hub.Sent("weights-0.bin") + u.hub.Sent("weights-1.bin"); int(read)/size != 1 || sent/size != 1 {
		t.Errorf("the controller has counted %.0f bytes, and the hub has sent %d, of a model with %d", read, sent, size)
	}

	u.run("kubectl", "delete", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=peer")
	model.reads(t, u.client, annotated("default", "late", "hf://Acme/Saved"))
	hasMounted(1)
}

func (u firstUser) testKeep(t *testing.T) {
	const source = "hf://Acme/Kept"
	name, first, larger := claimOfHubModel("Acme/Kept"), newModel("kept", 1<<20), newModel("kept and larger", 2<<20)
	u.hub.Commit("Acme/Kept", first.files)
	u.expect(u.fails("bin/shoal", "keep", source), source)
	first.reads(t, u.client, annotated("default", "first", source))
	u.run("kubectl", "delete", "pod", "first")
	free := func() {
		t.Helper()
		u.unusedFor(name, 48*time.Hour)
		u.freeUnused(name)
	}
	free()

	t.Log("an idle model comes back")
	u.expect(u.run("bin/shoal", "keep", source), name+" is kept for good", "--undo")
	u.expect(u.field(name, "phase"), "Ready")
	u.expect(u.run("bin/shoal", "keep", name), "is kept for good")

	t.Log("it moves to a larger commit, and new Pods get that")
	u.run("bin/shoal", "keep", "--undo", source)
	u.run("bin/shoal", "keep", source)
	commit := u.hub.Commit("Acme/Kept", larger.files)
	u.expect(u.run("bin/shoal", "refresh", source), commit)
	larger.reads(t, u.client, annotated("default", "second", source))
	u.run("kubectl", "delete", "pod", "second")

	t.Log("a model over the limits continues")
	large := newModel("large", 20<<20)
	u.hub.Commit("Acme/Large", large.files)
	waiting := annotated("default", "large", "hf://Acme/Large")
	create(t, u.client, waiting)
	hears(t, u.client, waiting, "byName.maxSize")
	u.run("bin/shoal", "keep", "hf://Acme/Large")
	large.awaitReader(t, u.client, waiting)
	if marks := u.run("kubectl", "get", "mdist", name, "--output=jsonpath={.metadata.annotations}"); strings.Contains(marks, modeluse.UnusedAnnotation) {
		t.Errorf("Shoal still watches the use of the kept model: %s", marks)
	}

	t.Log("a failing model is not kept, and its Pod gets advice that fits together")
	u.hub.Commit("Acme/Gated", first.files)
	u.hub.Restrict("Acme/Gated", modelhubtest.Gated)
	gated := annotated("default", "gated", "hf://Acme/Gated")
	create(t, u.client, gated)
	hears(t, u.client, gated, "gated", "secret=NAME")
	if events := u.run("kubectl", "get", "events", "--field-selector=involvedObject.name=gated"); strings.Contains(events, "HF_TOKEN") {
		t.Errorf("the Pod is advised a variable that does not count:\n%s", events)
	}
	u.expect(u.fails("bin/shoal", "keep", "hf://Acme/Gated"), "gated", "secret=NAME")
	u.expect(u.run("kubectl", "get", "mdist", "--selector="+modeluse.ManagedLabel, "--output=name"), claimOfHubModel("Acme/Gated"))

	t.Log("the way back")
	for range 2 {
		u.expect(u.run("bin/shoal", "keep", "--undo", name), "may be freed")
	}
	free()
}

// unusedFor lets time pass for a model without Pods.
func (i *installation) unusedFor(name string, d time.Duration) {
	i.t.Helper()
	i.run("kubectl", "wait", `--for=jsonpath={.metadata.annotations.shoal\.dev/unused-since}`, "mdist/"+name, "--timeout=3m")
	i.run("kubectl", "annotate", "--overwrite", "mdist/"+name, modeluse.UnusedAnnotation+"="+time.Now().Add(-d).UTC().Format(time.RFC3339))
}

// isInFolder checks the files of a folder.
func (s *sample) isInFolder(t *testing.T, dir string) {
	t.Helper()
	for name, content := range s.files {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, content) {
			t.Errorf("%s in %s differs: %v", name, dir, err)
		}
	}
}

func (u firstUser) testPull(t *testing.T) {
	const image, size = builtin.Host + "/default/run:s1", 96 << 20
	model, dir := newModel("uploaded", size), t.TempDir()
	u.run("bin/shoal", "distribute", model.folder(t, "run"), "--version=s1")
	owner := u.userOf("default", "owner", "create,get,list,watch,patch")
	u.run("bin/shoal", "pull", image, filepath.Join(dir, "whole"), owner)
	model.isInFolder(t, filepath.Join(dir, "whole"))
	u.expect(u.run("bin/shoal", "inspect", builtin.Host+"/default/run@"+u.field("run-s1", "digest"), owner), "weights-1.bin")
	u.expect(u.run("bin/shoal", "copy", image, "oci:"+filepath.Join(dir, "layout"), owner), u.field("run-s1", "digest"))
	if left := u.run("kubectl", "get", "mdist", "run-s1", "--output=jsonpath={.metadata.annotations}"); strings.Contains(left, builtin.UploadAnnotation) {
		t.Errorf("a login is left: %s", left)
	}

	t.Log("others get nothing")
	nothing := filepath.Join(dir, "nothing")
	u.expect(u.fails("bin/shoal", "pull", image, nothing, u.userOf("b", "other-team", "create,get,list,watch,patch")), "forbidden")
	u.expect(u.fails("bin/shoal", "pull", image, nothing, u.userOf("default", "viewer", "get,list,watch")), "forbidden")
	u.expect(u.fails("bin/shoal", "pull", image, nothing, u.userOf("default", "editor", "get,list,watch,patch")), "needs the right to create")
	u.expect(u.fails("bin/shoal", "pull", builtin.Host+"/default/run:s2", nothing), "there is no image", "shoal status -n default")
	u.expect(u.fails("bin/shoal", "pull", builtin.Host+"/run:s1", nothing), "NAMESPACE/MODEL:VERSION")

	t.Log("a pull that was killed continues")
	link, parent := u.newUplink(t), t.TempDir()
	link.isReversed.Store(true)
	pull := []string{"bin/shoal", "pull", image, filepath.Join(parent, "continued"), "--parallel=1", link.flag}
	stopped, resume := link.stopAt(size * 9 / 10)
	_, killCommand := u.start(stopped, pull...)
	u.await(func() error { // what has passed the link may not be on the disk yet
		written, err := disk.BytesBelow(parent)
		if err == nil && written <= size/2 {
			err = fmt.Errorf("%d bytes are written", written)
		}
		return err
	})
	killCommand()
	resume()
	before := link.sent.Load()
	u.run(pull...)
	model.isInFolder(t, filepath.Join(parent, "continued"))
	if again := link.sent.Load() - before; again >= size {
		t.Errorf("the second try has received %d bytes of %d", again, size)
	}

	t.Log("the advice for a retained image works, also for one from a model hub")
	onHub := newModel("on the hub", 1<<20)
	u.hub.Commit("Acme/Claimed", onHub.files)
	u.run("bin/shoal", "distribute", "hf://Acme/Claimed")
	u.run("kubectl", "delete", "mdist", "--all")
	for retained, want := range map[string]*sample{image: model, builtin.Host + "/default/claimed:v1": onHub} {
		to := filepath.Join(t.TempDir(), "retained")
		_, commands, _ := strings.Cut(u.fails("bin/shoal", "pull", retained, to), "run:\n")
		for line := range strings.Lines(strings.NewReplacer("FOLDER", to, " shoal ", " bin/shoal ").Replace(strings.TrimRight(commands, "\n"))) {
			u.run(strings.Fields(line)...)
		}
		want.isInFolder(t, to)
	}
	u.expect(u.run("bin/shoal", "status"), "default/run:s1", "kept as a last copy", "default/claimed:v1", "goes when its room is needed")
}

// testNamedUpload: Pods name uploads of their namespace. The layers go with the later of upload and Pods.
func (u firstUser) testNamedUpload(t *testing.T) {
	const size, repository = 4 << 20, "oci://" + builtin.Host + "/default/run"
	deleted, staying := newModel("deleted", size), newModel("staying", size)
	u.run("bin/shoal", "distribute", deleted.folder(t, "run"), "--version=old", "--deletion-policy=Delete")
	u.run("bin/shoal", "distribute", staying.folder(t, "run"), "--version=new", "--deletion-policy=Delete")
	_, err := u.tryPod(annotated("b", "other-team", repository+":old"))
	u.expect(fmt.Sprint(err), "is not an image of this namespace")
	staying.reads(t, u.client, annotated("default", "brief", repository+":new"))
	run(t, u.client, serving("server", repository+":old"), false)
	claimOf := func(version string) string {
		return modeluse.Model{Kind: modeluse.Image, Name: builtin.Host + "/default/run:" + version}.ClaimName()
	}

	u.run("kubectl", "delete", "mdist", "run-old")
	deleted.reads(t, u.client, annotated("default", "late", repository+":old"))
	dir := filepath.Join(t.TempDir(), "pulled")
	u.run("bin/shoal", "pull", u.field(claimOf("old"), "builtInImage"), dir) // the node alone could have served the Pod
	deleted.isInFolder(t, dir)

	u.run("kubectl", "delete", "pods", "--all")
	u.unusedFor(claimOf("new"), time.Hour)
	u.unusedFor(claimOf("old"), time.Hour)
	u.run("kubectl", "wait", "--for=delete", "mdist/"+claimOf("old"), "--timeout=3m")
	u.awaitStored(size, size+1<<20)
	u.expect(u.field(claimOf("new"), "phase"), "Ready")

	u.run("kubectl", "delete", "mdist", "run-new")
	u.run("kubectl", "wait", "--for=delete", "mdist/"+claimOf("new"), "--timeout=3m")
}
