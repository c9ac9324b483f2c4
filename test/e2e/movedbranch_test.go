package e2e

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	movedModel, movedSource = "Acme/C", "hf://Acme/C"
	shellImage              = "shoal.test/shell:1"
	// commitSize is the size of most commits. The namespace has room for one of twice that size, but not for both.
	commitSize, movedLimit = 4 << 20, "10Mi"
)

// movedBranch is a user whose model gets new commits. There is one node, so old and new Pods share it.
type movedBranch struct {
	firstUser
	t         *testing.T
	namespace string
	publisher *signaturetest.Key
}

// hubCommit is a commit of movedModel.
type hubCommit struct {
	*sample
	id string
}

// TestMovedBranch: a name gets the new commit of its branch, by shoal refresh or when its object is deleted.
func TestMovedBranch(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u, publisher := newFirstUser(t, 1), signaturetest.NewKey(t)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.importShell()
	u.run("kubectl", "create", "namespace", "signed")
	u.install(map[string]any{
		"byName": map[string]any{
			"namespaces": []string{"default", "signed"}, "huggingFaceEndpoint": u.hub.HuggingFace, "maxSize": movedLimit,
		},
		"signatures": map[string]any{"rules": []map[string]any{{"namespaces": []string{"signed"}, "keys": []string{publisher.Public}}}},
	})
	u.awaitAdmission()
	for _, step := range []struct {
		name, namespace string
		test            func(movedBranch)
	}{
		{"Deleted", "default", movedBranch.testDeleted},
		{"Ordinary", "default", movedBranch.testOrdinary},
		{"Refresh", "default", movedBranch.testRefresh},
		{"Sizes", "default", movedBranch.testSizes},
		{"Signatures", "signed", movedBranch.testSignatures},
		{"Restarts", "default", movedBranch.testRestarts},
		{"Jobs", "default", movedBranch.testJobs},
	} {
		passed := t.Run(step.name, func(t *testing.T) {
			b := movedBranch{u.in(t), t, step.namespace, publisher}
			step.test(b)
			b.kubectl("delete", "statefulsets,pods", "--all")
			b.kubectl("delete", "mdist", "--all")
			b.deleteRetained()
			b.awaitCommits(0)
		})
		if !passed {
			return // each step needs an empty registry
		}
	}
}

func (u firstUser) importShell() {
	importPrograms(u.t, shellImage, cluster.Files{
		"/bin/sh": "/usr/bin/dash", "/bin/sleep": "/bin/sleep", "/bin/cat": "/bin/cat", "/bin/sha256sum": "/usr/bin/sha256sum",
	}, nil, u.cluster.Nodes...)
}

func (b movedBranch) kubectl(args ...string) string {
	b.t.Helper()
	return b.run(append([]string{"kubectl", "--namespace", b.namespace}, args...)...)
}

func (b movedBranch) commit(name string, size int) hubCommit {
	files := newModel(b.t.Name()+name, size)
	return hubCommit{files, b.hub.Commit(movedModel, files.files)}
}

// server returns a Pod that runs until it gets SIGTERM.
func (b movedBranch) server(name, annotation string) *corev1.Pod {
	pod := appPod(name, shellImage, "", "trap exit TERM; /bin/sleep infinity & wait")
	pod.Namespace, pod.Annotations = b.namespace, map[string]string{modeluse.Annotation: annotation}
	pod.Spec.Containers[0].Command, pod.Spec.RestartPolicy = []string{"/bin/sh", "-c"}, corev1.RestartPolicyAlways
	return pod
}

// starts checks that a new Pod gets a commit.
func (b movedBranch) starts(pod string, want hubCommit) {
	b.t.Helper()
	create(b.t, b.client, b.server(pod, movedSource))
	b.has(pod, want)
}

// has waits until a Pod runs, and checks its files in the way of a client and by $SHOAL_MODEL.
func (b movedBranch) has(pod string, want hubCommit) {
	b.t.Helper()
	const script = `cd $HF_HUB_CACHE/models--Acme--C && commit=$(/bin/cat refs/main) &&
/bin/sha256sum snapshots/$commit/* $SHOAL_MODEL/*`
	var found []byte
	b.await(func() (err error) {
		argv := []string{"kubectl", "exec", "--namespace", b.namespace, pod, "--", "/bin/sh", "-c", script}
		if found, err = b.command(within(b.t), argv...).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s\n%s", err, found, describe(b.client, b.server(pod, "")))
		}
		return nil
	})
	for name, content := range want.files {
		sum := fmt.Sprintf("%x  ", sha256.Sum256(content))
		b.expect(string(found), sum+"snapshots/"+want.id+"/"+name+"\n", sum+"/shoal/models/"+claimOfHubModel(movedModel)+"/"+name+"\n")
	}
}

func (b movedBranch) awaitRevision(name string, want hubCommit) {
	b.t.Helper()
	b.await(func() error {
		const fields = "--output=jsonpath={.status.revision} {.status.phase} {.status.conditions[*].message}"
		got := b.kubectl("get", "mdist", name, "--ignore-not-found", fields)
		if strings.Contains(got, "exists already with other content") {
			b.t.Fatal(got)
		}
		if !strings.HasPrefix(got, want.id+" Ready") {
			return fmt.Errorf("%s is not Ready with %s: %s", name, want.id, got)
		}
		return nil
	})
}

// awaitCommits waits until the registry has the weights of so many commits. One more file would exceed the bound.
func (b movedBranch) awaitCommits(count int64) {
	b.t.Helper()
	node := b.registryNode()
	b.await(func() error { // du would also count hundreds of folders
		out, err := node.Run(within(b.t), "sh", "-c", "find "+registryDir+" -type f -exec cat {} + | wc -c")
		size, parseErr := strconv.ParseInt(strings.TrimSpace(out), 10, 64)
		if extra := size - count*commitSize; extra < 0 || extra > commitSize/4 {
			return fmt.Errorf("the registry should have %d commits, and has %s bytes", count, out)
		}
		return errors.Join(err, parseErr)
	})
}

func (b movedBranch) scaleController(replicas string) {
	b.t.Helper()
	b.run("kubectl", "--namespace", shoalNS, "scale", "deployment/shoal-controller", "--replicas="+replicas)
	if replicas == "0" {
		b.run("kubectl", "--namespace", shoalNS, "delete", "pods", "--selector=app.kubernetes.io/component=controller")
	} else {
		b.awaitAdmission()
	}
}

// testDeleted: the generated object is deleted while Pods use it, and while none does.
func (b movedBranch) testDeleted() {
	name, first, pod := claimOfHubModel(movedModel), b.commit("first", commitSize), b.server("server", movedSource)
	_, err := b.client.AppsV1().StatefulSets(b.namespace).Create(within(b.t), &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: pod.Name},
		Spec: appsv1.StatefulSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: pod.Labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec},
		},
	}, metav1.CreateOptions{})
	must(b.t, err)
	b.has("server-0", first)

	second := b.commit("second", commitSize)
	b.kubectl("delete", "mdist", "--all")
	b.awaitRevision(name, second)
	b.kubectl("scale", "statefulset/server", "--replicas=2")
	b.has("server-1", second)
	b.has("server-0", first)
	b.awaitCommits(1)

	third := b.commit("third", commitSize)
	b.kubectl("scale", "statefulset/server", "--replicas=0")
	b.kubectl("delete", "pods", "--all")
	b.kubectl("delete", "mdist", "--all")
	b.kubectl("scale", "statefulset/server", "--replicas=1")
	b.has("server-0", third)

	// Release 0.3.0 has left tags of which no object and no ConfigMap knows.
	fourth := b.commit("fourth", commitSize)
	b.scaleController("0")
	b.kubectl("patch", "mdist", name, "--type=merge", `--patch={"metadata":{"finalizers":null}}`)
	b.kubectl("delete", "mdist", name)
	b.scaleController("1")
	b.awaitRevision(name, fourth)
	b.starts("after-orphan", fourth)
}

// testOrdinary: a person deletes an object that a Pod uses, and applies it again. The version keeps
// its files, unless it is replaced or had deletionPolicy Delete.
func (b movedBranch) testOrdinary() {
	const name = "c-v1"
	first := b.commit("first", commitSize)
	b.run("bin/shoal", "distribute", movedSource)
	server := reader("server", "", claim(name))
	server.Spec.Containers[0].Args = []string{"serve"}
	run(b.t, b.client, server, false)

	second := b.commit("second", commitSize)
	b.kubectl("delete", "mdist", name)
	b.expect(b.run("bin/shoal", "distribute", movedSource), "the source differs now")
	first.reads(b.t, b.client, reader("same", "", claim(name)))
	b.kubectl("delete", "mdist", name)
	b.run("bin/shoal", "distribute", movedSource, "--replace", "--deletion-policy=Delete")
	second.reads(b.t, b.client, reader("new", "", claim(name)))
	b.expect(b.kubectl("exec", "server", "--", "/testapp", "digests", "/model"),
		fmt.Sprintf("%x", sha256.Sum256(first.files["weights-0.bin"])))
	b.awaitCommits(1)

	// An object that is deleted before it is packed leaves the tag to the next one.
	b.kubectl("delete", "mdist", name)
	b.apply(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: c-v1}, spec: {
  modelName: c, modelVersion: v1, maxBytes: 0, targets: {clusters: {allClusters: true}},
  modelSource: {huggingFace: {model: Acme/C, endpoint: "` + b.hub.HuggingFace + `"}}}}`)
	b.awaitCondition(name, "Packaged", "spec.maxBytes")
	b.kubectl("wait", "--for=delete", "modelreplica/default."+name, "--timeout=3m")
	third := b.commit("third", commitSize)
	b.kubectl("delete", "mdist", name)
	b.run("bin/shoal", "distribute", movedSource)
	third.reads(b.t, b.client, reader("newer", "", claim(name)))

	b.expect(b.fails("bin/shoal", "refresh", name), "no Pod has named")
}

// onWeights makes the model hub answer requests for weights with a fault, until end is called.
func (b movedBranch) onWeights(fault faults.Fault) (asked <-chan struct{}, end func()) {
	first := make(chan struct{})
	note := sync.OnceFunc(func() { close(first) })
	b.hubFault.Store(new(func(r *http.Request) faults.Fault {
		if !strings.Contains(r.URL.Path, "weights-") {
			return faults.Fault{}
		}
		note()
		return fault
	}))
	return first, func() { b.hubFault.Store(nil) }
}

// testRefresh: the command moves all objects of a source. Until it has succeeded, new Pods get the old commit.
func (b movedBranch) testRefresh() {
	first := b.commit("first", commitSize)
	b.starts("old", first)
	run(b.t, b.client, b.server("small", movedSource+" include=*.json"), false)
	run(b.t, b.client, b.server("pinned", movedSource+"@"+first.id+" include=*.json"), false)
	user := b.userOf(b.namespace, "refresher", "list,watch,patch")
	b.expect(b.fails("bin/shoal", "refresh", user, "hf://Acme/Other"), "no Pod has named")
	b.expect(b.fails("bin/shoal", "refresh", user, movedSource+"@"+first.id), "cannot move")
	name, sent := claimOfHubModel(movedModel), b.hub.Sent("weights-0.bin")
	b.expect(b.run("bin/shoal", "refresh", user, name), "has not moved", first.id)
	b.t.Logf("without a new commit, the hub has sent %d bytes of weights", b.hub.Sent("weights-0.bin")-sent)

	second := b.commit("second", commitSize)
	_, end := b.onWeights(faults.Fault{Status: http.StatusForbidden})
	b.expect(b.fails("bin/shoal", "refresh", user, name), "stays at "+first.id)
	end()
	b.starts("after-failure", first)

	resume := make(chan struct{})
	asked, end := b.onWeights(faults.Fault{Wait: resume})
	wait, _ := b.start(asked, "bin/shoal", "refresh", user, name)
	b.starts("meanwhile", first)
	kill(b.t, b.world, "controller")
	end()
	close(resume)
	wait()
	b.starts("new", second)

	third, began := b.commit("third", commitSize), time.Now()
	out := b.run("bin/shoal", "refresh", user, "https://huggingface.co/Acme/C")
	b.t.Logf("after %.1f s:\n%s", time.Since(began).Seconds(), out)
	if strings.Count(out, "from "+second.id+" to "+third.id) != 2 {
		b.t.Error("the two models of the branch have not moved together")
	}
	b.starts("newer", third)
	b.has("old", first)
	b.has("new", second)
	b.awaitCommits(3)

	b.kubectl("delete", "pods", "old", "after-failure", "meanwhile")
	b.awaitCommits(2)
	b.await(func() error {
		const script = "find /var/lib/shoal/models -name weights-0.bin -exec sha256sum {} +"
		sums, err := b.cluster.Nodes[0].Run(within(b.t), "sh", "-c", script)
		has := func(c hubCommit) bool {
			return strings.Contains(sums, fmt.Sprintf("%x", sha256.Sum256(c.files["weights-0.bin"])))
		}
		if err != nil || has(first) || !has(second) {
			return fmt.Errorf("the node should have the second commit, and not the first: %s: %w", sums, err)
		}
		return nil
	})

	// A commit can leave the chosen files as they are.
	same := hubCommit{third.sample, b.hub.Commit(movedModel, third.files)}
	b.expect(b.run("bin/shoal", "refresh", user, name), "from "+third.id+" to "+same.id)
	b.starts("same-files", same)

	// A person's copy of the object keeps the image that they share.
	spec := b.kubectl("get", "mdist", name, "--output=jsonpath={.spec}")
	b.apply("{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: copy}, spec: " + spec + "}")
	b.awaitRevision("copy", same)
	b.commit("fourth", commitSize)
	b.expect(b.fails("bin/shoal", "refresh", user, name), "stays at "+same.id, "exists already with other content")
}

// testSizes: only the new commit counts against the namespace's limit.
func (b movedBranch) testSizes() {
	name, small := claimOfHubModel(movedModel), b.commit("small", commitSize)
	b.starts("small", small)
	grown := b.commit("grown", 2*commitSize)
	b.run("bin/shoal", "refresh", movedSource)
	b.starts("grown", grown)

	b.commit("too large", 3*commitSize)
	b.expect(b.fails("bin/shoal", "refresh", movedSource), "stays at "+grown.id, "12MiB", "byName.maxSize")
	b.starts("still-grown", grown)

	b.commit("shrunk", commitSize)
	b.run("bin/shoal", "refresh", movedSource)
	other := newModel("other", commitSize)
	b.hub.Commit("Acme/Other", other.files)
	other.reads(b.t, b.client, annotated(b.namespace, "other", "hf://Acme/Other"))

	// A model without Pods can grow, too. kubectl is enough for a refresh.
	b.kubectl("delete", "pods", "--all")
	unused := b.commit("unused", commitSize+1<<20)
	b.kubectl("annotate", "--overwrite", "mdist", name, "shoal.dev/refresh=1")
	b.awaitRevision(name, unused)
}

// testSignatures: new Pods get the old commit for as long as nodes would refuse the new one.
func (b movedBranch) testSignatures() {
	signed := func(name string) hubCommit {
		files := newModel(name, commitSize)
		files.files["model.sig"] = b.publisher.ModelSig(b.t, files.files)
		return hubCommit{files, b.hub.Commit(movedModel, files.files)}
	}
	name, first := claimOfHubModel(movedModel), signed("first")
	b.starts("old", first)
	b.commit("unsigned", commitSize)
	b.kubectl("annotate", "mdist", name, "shoal.dev/refresh=1")
	b.awaitCondition(b.namespace+"/"+name, "Ready", "False", "shoal sign")
	kill(b.t, b.world, "controller")
	b.awaitAdmission()
	b.starts("meanwhile", first)
	b.awaitCommits(2)

	third := signed("third")
	b.run("bin/shoal", "refresh", "--namespace", b.namespace, movedSource)
	b.starts("new", third)
	b.has("old", first)
	b.awaitCommits(2) // no Pod has had the unsigned one
}

// testRestarts: a Pod keeps its commit when its container or the peer restarts. A reboot starts it like a new one.
func (b movedBranch) testRestarts() {
	first := b.commit("first", commitSize)
	b.starts("old", first)
	second := b.commit("second", commitSize)
	b.run("bin/shoal", "refresh", movedSource)
	b.starts("new", second)

	b.run("kubectl", "--namespace", shoalNS, "delete", "pods", "--selector=app.kubernetes.io/component=peer")
	b.run("kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset/shoal-peer", "--timeout=3m")
	_ = b.command(within(b.t), "kubectl", "exec", "old", "--", "/bin/sh", "-c", "kill 1").Run() // it may end with its container
	b.kubectl("wait", "pod/old", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", "--timeout=3m")
	b.has("old", first)

	node := b.cluster.Nodes[0]
	must(b.t, node.Kill(within(b.t)))
	must(b.t, node.Boot(within(b.t)))
	b.has("old", second)
	b.has("new", second)
}

// testJobs: a packing Job refreshes a model, and replaces that of a deleted object.
func (b movedBranch) testJobs() {
	b.upgrade(map[string]any{"hub": map[string]any{"packer": "job"}})
	b.awaitAdmission()
	first := b.commit("first", commitSize)
	b.starts("old", first)
	second := b.commit("second", 2*commitSize)
	b.expect(b.run("bin/shoal", "refresh", movedSource), "from "+first.id+" to "+second.id)
	b.starts("new", second)

	third := b.commit("third", commitSize)
	b.kubectl("delete", "mdist", "--all")
	b.awaitRevision(claimOfHubModel(movedModel), third)
	b.starts("newer", third)
	b.has("old", first)
	b.awaitCommits(1)
}
