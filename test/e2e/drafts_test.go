package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

const draftShard = 12 << 20

// drafted is a model with four shards, and the user whose Pod has asked for it.
type drafted struct {
	firstUser
	name, claim, commit string
	model               *sample
	// first reads its files until it is deleted, and fails if they change.
	first *corev1.Pod
	// release lets the source send the last byte.
	release func()
}

func newDraftUser(t *testing.T, nodes int) firstUser {
	u := newFirstUser(t, nodes)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.run("kubectl", "create", "namespace", "other")
	u.install(map[string]any{"byName": map[string]any{
		"namespaces":          []string{"*"},
		"huggingFaceEndpoint": u.hub.HuggingFace, "modelScopeEndpoint": u.hub.ModelScope,
	}})
	u.awaitAdmission()
	return u
}

// addModel commits a model whose last byte has a fault.
func (u firstUser) addModel(name string, fault faults.Fault) *drafted {
	d := &drafted{firstUser: u, name: "Acme/" + name, claim: claimOfHubModel("Acme/" + name), model: fourShards(name, draftShard)}
	d.commit = u.hub.Commit(d.name, d.model.files)
	gate := make(chan struct{})
	fault.At, fault.Wait, d.release = draftShard-1, gate, func() { close(gate) }
	u.hubFault.Store(new(func(r *http.Request) faults.Fault {
		if q := r.URL.Query(); q.Get("model") == d.name && q.Get("filename") == "model-3.bin" {
			return fault.InFile(r)
		}
		return faults.Fault{}
	}))
	return d
}

// begin creates the first Pod, and returns when its node has three shards of the draft.
func (d *drafted) begin(options string) {
	d.t.Helper()
	d.first = annotated("default", strings.TrimPrefix(d.name, "Acme/"), "hf://"+d.name+options)
	d.first.Spec.Containers[0].Args[0] = "reread"
	d.awaitThreeShards(d.first, 0)
	if !draft.Is(d.reference()) {
		d.t.Fatalf("the cluster fetches %q", d.reference())
	}
	d.isUnscheduled(d.first)
}

// awaitThreeShards creates a Pod for node k, and returns when that has received three shards.
func (d *drafted) awaitThreeShards(pod *corev1.Pod, k int) {
	d.t.Helper()
	before := d.receivedByNode(k)
	pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: d.cluster.Nodes[k].Name}
	create(d.t, d.client, pod)
	d.await(func() error {
		if got := d.receivedByNode(k) - before; got < 3*draftShard {
			return fmt.Errorf("the node has %.0f bytes of %s", got, d.name)
		}
		return nil
	})
}

func (u firstUser) receivedByNode(k int) (bytes float64) {
	u.t.Helper()
	u.await(func() (err error) {
		bytes, err = u.metric(within(u.t), u.cluster.Nodes[k], "shoal_peer_received_bytes_total")
		return err
	})
	return bytes
}

func (u firstUser) isUnscheduled(pod *corev1.Pod) {
	u.t.Helper()
	now, err := u.client.CoreV1().Pods(pod.Namespace).Get(within(u.t), pod.Name, metav1.GetOptions{})
	if must(u.t, err); now.Spec.NodeName != "" {
		u.t.Fatalf("the Pod %s has a node:\n%s", pod.Name, describe(u.client, pod))
	}
}

// reference returns what the cluster fetches, or "" while its ModelReplica is being replaced.
func (d *drafted) reference() string {
	return d.run("kubectl", "get", "modelreplica", "default."+d.claim, "--ignore-not-found", "--output=jsonpath={.spec.reference}")
}

func (d *drafted) status(field string) string {
	return d.run("kubectl", "get", "mdist", d.claim, "--output=jsonpath={.status."+field+"}")
}

func (d *drafted) awaitCondition(kind string) {
	d.t.Helper()
	d.await(func() error {
		return hasWords(d.status(fmt.Sprintf("conditions[?(@.type==%q)].status", kind)), "True")
	})
}

// runsUnpacked lets the first Pod start while the registry stands still. resume lets that go on.
func (d *drafted) runsUnpacked() (resume func()) {
	d.t.Helper()
	registry := processesOf(d.t, d.world, "registry")[0]
	must(d.t, syscall.Kill(registry, syscall.SIGSTOP))
	d.release()
	d.stillReads()
	if digest := d.status("digest"); digest != "" {
		d.t.Fatalf("the model is packed as %s", digest)
	}
	return func() { _ = syscall.Kill(registry, syscall.SIGCONT) } // the kubelet may have replaced it
}

// stillReads waits until the first Pod has read the right files twice more.
func (d *drafted) stillReads() {
	d.t.Helper()
	awaitPod(d.t, d.client, d.first, false)
	rounds := func() int { return strings.Count(logs(d.t, d.client, d.first), "the same\n") }
	before := rounds()
	d.await(func() error {
		if rounds() < before+2 {
			return fmt.Errorf("the Pod does not read its model:\n%s", describe(d.client, d.first))
		}
		return nil
	})
	d.model.isIn(d.t, d.first, logs(d.t, d.client, d.first))
}

func (d *drafted) startAnother(suffix string) *corev1.Pod {
	pod := annotated("default", d.first.Name+"-"+suffix, d.first.Annotations["shoal.dev/use"])
	create(d.t, d.client, pod)
	return pod
}

// inodes returns the files on the node that have the size of a shard, and are not the registry's or the mirror's.
func (d *drafted) inodes() (string, error) {
	return d.cluster.Nodes[0].Run(within(d.t), "/bin/sh", "-ec", fmt.Sprintf(
		`find %s/ -path '*/built-in-registry' -prune -o -path '*/mirror*' -prune -o -type f -size %dc -printf '%%i\n' | sort -u`,
		"/var/lib/shoal", draftShard))
}

// endsWell checks that the model becomes Ready with the draft's commit, and that the node leaves the draft.
func (d *drafted) endsWell(ofDraft string) {
	d.t.Helper()
	d.awaitCondition("Ready")
	if got := d.status("revision"); got != d.commit || d.status("draft") != "" {
		d.t.Errorf("the image has the commit %s, and not %s, or status.draft is %s", got, d.commit, d.status("draft"))
	}
	d.await(func() error {
		folders, err := d.cluster.Nodes[0].Run(within(d.t), "find", "/var/lib/shoal/", "-name", draft.DigestIn(ofDraft).Encoded()+"*", "-not", "-path", "*/mirror*")
		if folders != "" {
			return fmt.Errorf("the node still has the draft: %s", folders)
		}
		return err
	})
	d.stillReads()
}

// TestDrafts: whatever happens while Pods get a model from its source, each gets the right files or none, and
// the model becomes Ready.
func TestDrafts(t *testing.T) {
	if !full {
		t.Skip("run make e2e-by-name")
	}
	cases := &queue{free: 3} // with overlap, they would wait behind tests that start only after this one
	for name, test := range map[string]func(firstUser){
		"Undisturbed": testUndisturbedDraft, "Source": testDraftSource, "Unsteered": testUnsteeredPod, "Teams": testTeamsWithKills,
		"Tracker":    func(u firstUser) { testKillsOfDraft(u, "tracker") },
		"Controller": func(u firstUser) { testKillsOfDraft(u, "controller") },
		"Mirror":     func(u firstUser) { testKillsOfDraft(u, "mirror") },
		"Peer":       func(u firstUser) { testKillsOfDraft(u, "peer") },
	} {
		t.Run(name, func(t *testing.T) {
			cases.await(t, false)
			test(newDraftUser(t, 1))
		})
	}
	t.Run("SecondNode", func(t *testing.T) {
		cases.await(t, false)
		testSecondNodeOfDraft(newDraftUser(t, 2))
	})
}

// testUndisturbedDraft: source and node have the least work, also for a second namespace.
func testUndisturbedDraft(u firstUser) {
	d := u.addModel("plain", faults.Fault{})
	d.begin("")
	ofDraft := d.reference()
	d.expect(d.run("bin/shoal", "explain", d.claim), "fetch a draft")
	resume := d.runsUnpacked()
	inodes, err := d.inodes()
	must(u.t, err)
	received := d.receivedByNode(0)
	resume()
	d.changes(func() {})
	d.endsWell(ofDraft)
	d.await(func() error {
		if now, err := d.inodes(); err != nil || now != inodes || len(strings.Fields(now)) != 4 {
			return errors.Join(err, fmt.Errorf("the shards had the inodes %q, and now have %q", inodes, now))
		}
		return nil
	})
	if more := d.receivedByNode(0) - received; more > 1<<20 {
		u.t.Errorf("the change has cost the node %.0f bytes", more)
	}
	d.model.reads(u.t, u.client, annotated("other", "second", "hf://"+d.name))
	u.hasSentAtMost(1, d.model)
	if now, err := d.inodes(); err != nil || now != inodes {
		u.t.Errorf("the second namespace has made the shards %q of %q: %v", now, inodes, err)
	}

	u.run("kubectl", "create", "namespace", "third")
	u.hubFault.Store(new(func(*http.Request) faults.Fault { return faults.Fault{Status: http.StatusServiceUnavailable} }))
	third := annotated("third", "third", "hf://"+d.name)
	third.Spec.Containers[0].Args[0] = "reread"
	create(u.t, u.client, third)
	hears(u.t, u.client, third, "the source is down, so the model has the commit "+d.commit)
	u.run("kubectl", "wait", "--namespace=third", "pod/third", "--for=jsonpath={.status.phase}=Running", "--timeout=3m")
}

// testSecondNodeOfDraft: the first node has read most of the model alone, and gives that to the second one.
func testSecondNodeOfDraft(u firstUser) {
	d := u.addModel("second-node", faults.Fault{})
	d.begin("")
	second := annotated("default", "second", "hf://"+d.name)
	d.awaitThreeShards(second, 1)
	d.release()
	d.finishes(d.model, second)
	d.stillReads()
	d.awaitCondition("Ready")
	u.hasSentAtMost(1, d.model)
}

// changes starts a Pod and calls disturb at both stages of the change to the image. All Pods get the files.
func (d *drafted) changes(disturb func()) {
	d.t.Helper()
	d.awaitCondition("Packaged")
	pods := []*corev1.Pod{d.startAnother("packed")}
	disturb()
	d.await(func() error {
		if draft.Is(d.reference()) {
			return errors.New("the cluster still has the draft")
		}
		return nil
	})
	pods = append(pods, d.startAnother("replaced"))
	disturb()
	for _, pod := range pods {
		d.finishes(d.model, pod)
	}
}

// testKillsOfDraft kills a component during the download, while the Pod runs, and during the change to the image.
func testKillsOfDraft(u firstUser, component string) {
	disturb := func() { u.replace(component) }
	d := u.addModel(component, faults.Fault{})
	d.begin("")
	ofDraft := d.reference()
	disturb()
	resume := d.runsUnpacked()
	disturb()
	d.finishes(d.model, d.startAnother("unpacked"))
	resume()
	d.changes(disturb)
	d.endsWell(ofDraft)
	shards := int64(5) // only the shard on its way may come again
	if component == "mirror" {
		shards = 8 // it has no volume, and may be killed before the node has collected the proofs of the other shards
	}
	if sent := u.sentOf(d.model); sent > shards*draftShard+1<<10 {
		u.t.Errorf("the source has sent %d bytes of %d", sent, 4*draftShard)
	}
}

// replace kills a component. A deleted Pod returns at once, but the kubelet would pause longer after each kill.
func (u firstUser) replace(component string) {
	pods := []string{"--namespace", shoalNS, "--selector=app.kubernetes.io/component=" + component}
	u.await(func() error {
		return u.command(within(u.t), append([]string{"kubectl", "wait", "--for=condition=Ready", "pods"}, pods...)...).Run()
	})
	kill(u.t, u.world, component)
	u.run(append([]string{"kubectl", "delete", "pods"}, pods...)...)
	u.awaitAdmission()
}

// sentOf returns how many bytes the source has sent of the files with a model's names.
func (u firstUser) sentOf(model *sample) (bytes int64) {
	for name := range model.files {
		bytes += u.hub.Sent(name)
	}
	return bytes
}

// testTeamsWithKills: two namespaces name two models, while components are killed in a seeded order.
func testTeamsWithKills(u firstUser) {
	const shard, kills = 16 << 20, 5
	u.hubFault.Store(new(func(*http.Request) faults.Fault { return faults.Fault{Rate: 256 << 10} }))
	models := map[*corev1.Pod]*sample{}
	var pods []*corev1.Pod
	for _, name := range []string{"one", "two"} {
		model := fourShards(name, shard)
		u.hub.Commit("Acme/"+name, model.files)
		for _, namespace := range []string{"default", "other"} {
			pod := annotated(namespace, name, "hf://Acme/"+name)
			pods, models[pod] = append(pods, pod), model
		}
	}
	random, components := rand.New(rand.NewPCG(1, 1)), []string{"controller", "mirror", "tracker", "peer", "registry"}
	random.Shuffle(len(pods), func(i, k int) { pods[i], pods[k] = pods[k], pods[i] })
	for step, k := range random.Perm(kills) {
		before := u.sentOf(models[pods[0]])
		if step < len(pods) {
			create(u.t, u.client, pods[step])
		}
		u.await(func() error { // each kill is followed by progress
			if sent := u.sentOf(models[pods[0]]); sent < min(before+shard/4, 4*shard) {
				return fmt.Errorf("the source has sent %d bytes since step %d", sent-before, step)
			}
			return nil
		})
		u.replace(components[k])
	}
	u.hubFault.Store(nil)
	for pod, model := range models {
		u.finishes(model, pod)
	}
	u.run("kubectl", "wait", "--for=condition=Ready", "mdist", "--all", "--all-namespaces", "--timeout=3m")
	copies := float64(u.sentOf(models[pods[0]])) / (8 * shard) // their files have the same names
	if u.t.Logf("the source has sent %.2f copies", copies); copies > 2.5 {
		u.t.Error("that is too much, although the mirror loses its unfinished files, and the controller the segments on their way")
	}
}

// testUnsteeredPod: no node fetches the draft, so it must not cost the packing anything.
func testUnsteeredPod(u firstUser) {
	model := fourShards("unsteered", draftShard)
	u.hub.Commit("Acme/unsteered", model.files)
	pod := annotated("default", "unsteered", "hf://Acme/unsteered")
	pod.Labels["shoal.dev/schedule"] = "any"
	model.reads(u.t, u.client, pod)
	u.hasSentAtMost(1, model)
}

// hasSentAtMost checks how many copies the source has sent of its only model.
func (u firstUser) hasSentAtMost(copies int, model *sample) {
	u.t.Helper()
	const probes = 1 << 10
	for name, content := range model.files {
		if sent := u.hub.Sent(name); sent > int64(copies*len(content)+probes) {
			u.t.Errorf("the source has sent %d bytes of %s, which has %d", sent, name, len(content))
		}
	}
}

// testDraftSource: the source's branch moves, it sends a wrong byte, and it is ModelScope.
func testDraftSource(u firstUser) {
	d := u.addModel("moved", faults.Fault{})
	d.begin("")
	ofDraft := d.reference()
	u.hub.Commit(d.name, fourShards("later", draftShard).files)
	d.runsUnpacked()()
	d.changes(func() {})
	d.endsWell(ofDraft)

	d = u.addModel("wrong", faults.Fault{Flip: true})
	d.begin("")
	d.release()
	u.await(func() error { return hasWords(d.status("draft.givenUp"), "true") })
	hears(u.t, u.client, d.first, "model-3.bin")
	u.isUnscheduled(d.first)
	u.hubFault.Store(nil)
	d.stillReads()
	d.awaitCondition("Ready")

	model := fourShards("scope", draftShard)
	u.hub.Commit("Acme/scope", model.files)
	pod := annotated("default", "scope", "modelscope://Acme/scope")
	create(u.t, u.client, pod)
	u.finishes(model, pod)
	fetchesDraft := regexp.MustCompile(`"model":"default\.use-scope-\w+","reference":"\w+\.` + regexp.QuoteMeta(draft.ServerName))
	if log := u.run("kubectl", "logs", "--namespace", shoalNS, "daemonset/shoal-peer"); !fetchesDraft.MatchString(log) {
		u.t.Errorf("the node has fetched no draft of the model:\n%s", log)
	}
}

// TestDraftAccess: node and mirror have most of a gated model's draft. Another namespace gets none of it, and
// neither does the Pod whose token is then revoked.
func TestDraftAccess(t *testing.T) {
	overlap(t)
	u := newDraftUser(t, 1)
	u.run("kubectl", "create", "secret", "generic", "hf", "--from-literal=token="+modelhubtest.Token)
	u.run("kubectl", "create", "secret", "generic", "hf", "--from-literal=token=hf_REVOKED", "--namespace=other")
	d := u.addModel("guarded", faults.Fault{Cut: true})
	u.hub.Restrict(d.name, modelhubtest.Gated)
	d.begin(" secret=hf")

	never(t, u.client, annotated("other", "no-token", "hf://"+d.name), "gated")
	never(t, u.client, annotated("other", "old-token", "hf://"+d.name+"@main secret=hf"), "token")
	byReference := reader("by-reference", "", inline(d.reference(), ""))
	byReference.Namespace = "other"
	never(t, u.client, byReference, "failed")

	t.Log("a source lists the checksums of the shards that the node has")
	liar := fourShards("liar", draftShard).files
	delete(liar, "model-3.bin")
	u.hub.Commit("Acme/liar", liar)
	for name := range liar {
		u.hub.Mislabel("Acme/liar", name, d.model.files[name])
	}
	pod := annotated("other", "liar", "hf://Acme/liar")
	create(t, u.client, pod)
	u.await(func() error {
		return hasWords(u.run("kubectl", "get", "mdist", "--namespace=other", "--output=jsonpath={..status.draft.givenUp}"), "true")
	})
	u.isUnscheduled(pod)

	t.Log("the token is revoked")
	u.hub.Restrict(d.name, modelhubtest.Refused)
	u.hub.Expire()
	d.release()
	hears(t, u.client, d.first, "gated")
	u.isUnscheduled(d.first)
}
