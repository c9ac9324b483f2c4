package e2e

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// Each node of the pool has one GPU, the label poolLabel=gpu, a capacity type, and poolTaint.
const (
	poolLabel    = "example.com/pool"
	capacityType = "karpenter.sh/capacity-type"
)

var poolTaint = corev1.Taint{Key: string(gpu), Value: "present", Effect: corev1.TaintEffectNoSchedule}

// autoscaler creates and deletes the Node objects of a pool that starts empty.
type autoscaler interface {
	// advance lets it work. It returns how many rounds it has finished, and how many nodes it has ever asked for.
	advance(ctx context.Context) (rounds, asked int, err error)
}

// TestScaleFromZero checks that a Pod for which no node has room gets exactly one new node, and reads its model there.
// Karpenter is the real program. Cluster Autoscaler is a stand-in.
// The test starts a real node for each Node object that the autoscaler creates. It covers preferred and
// required models, in an empty pool and beside a full node with the model.
func TestScaleFromZero(t *testing.T) {
	overlap(t)
	t.Run("stand-in for Cluster Autoscaler", func(t *testing.T) {
		if !full {
			t.Skip("run make e2e-full")
		}
		testScaling(t, func(p *platform) autoscaler { return newStandInAutoscaler(p.client) })
	})
	t.Run("Karpenter", func(t *testing.T) {
		if karpenterFolder == "" {
			t.Skip("SHOAL_KARPENTER is not set: run make e2e-karpenter")
		}
		testScaling(t, func(p *platform) autoscaler { return startKarpenter(p) })
	})
}

func testScaling(t *testing.T, start func(*platform) autoscaler) {
	p := newPlatform(t, platformConfig{nodes: 1, Options: cluster.Options{KeepSilentNodes: true}})
	p.install(p.values(nil))
	p.createSecrets()
	p.applyModel(sampleName, "v1", "")
	p.await("Ready", sampleName)
	p.awaitSteering()
	shared := pool{platform: p, scaler: start(p), machines: map[string]*cluster.Node{}}

	for number, c := range []struct {
		name     string
		required bool
		before   func(*pool)
	}{
		{"preferred, from zero", false, (*pool).empty},
		{"required, from zero", true, (*pool).empty},
		{"required, beside a full node with the model", true, (*pool).fill},
		{"preferred, beside a full node with the model", false, (*pool).fill},
	} {
		t.Run(c.name, func(t *testing.T) {
			pool := shared.in(t)
			c.before(pool)
			pool.getsOneNode(poolPod(fmt.Sprint("server-", number), c.required))
		})
	}
	t.Run("required, during the download for another Pod", func(t *testing.T) { shared.in(t).getsNodeEach("early", "late") })
}

// poolPod returns a Pod that fills a node of the pool. It asks for a spot node, or else for one on demand.
func poolPod(name string, required bool) *corev1.Pod {
	pod := appPod(name, readerImage, "", "serve")
	model := reader(name, "", claim(sampleName))
	pod.Spec.Volumes, pod.Spec.Containers[0].VolumeMounts = model.Spec.Volumes, model.Spec.Containers[0].VolumeMounts
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{gpu: resource.MustParse("1")}
	pod.Spec.NodeSelector = map[string]string{poolLabel: "gpu"}
	pod.Spec.Tolerations = []corev1.Toleration{{Key: poolTaint.Key, Operator: corev1.TolerationOpExists}}
	terms := &corev1.NodeSelector{}
	for _, value := range []string{"spot", "on-demand"} {
		terms.NodeSelectorTerms = append(terms.NodeSelectorTerms, corev1.NodeSelectorTerm{
			MatchExpressions: []corev1.NodeSelectorRequirement{
				{Key: capacityType, Operator: corev1.NodeSelectorOpIn, Values: []string{value}},
			},
		})
	}
	pod.Spec.Affinity = &corev1.Affinity{
		NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms},
	}
	if required {
		pod.Labels["shoal.dev/schedule"] = "required"
	}
	return pod
}

// pool plays the cloud: it runs a real node for each Node object that the autoscaler creates.
type pool struct {
	*platform

	scaler   autoscaler
	machines map[string]*cluster.Node // that run, by name

	rounds, asked int  // the autoscaler's last answer
	slow          bool // whether new nodes get a link on which the model takes over two minutes
}

// in returns the pool for a subtest.
func (p pool) in(t *testing.T) *pool {
	platform, installation := *p.platform, *p.installation
	platform.t, installation.t, platform.installation = t, t, &installation
	p.platform = &platform
	return &p
}

// runUntil runs the autoscaler and the cloud until there is no error.
func (p *pool) runUntil(try func() error) {
	p.t.Helper()
	err := wait.PollEvery(within(p.t), time.Second, func(context.Context) (err error) {
		if p.rounds, p.asked, err = p.scaler.advance(within(p.t)); err != nil {
			return err
		}
		p.switchMachines()
		return try()
	})
	if err != nil {
		p.t.Fatalf("%v\n%s", err, p.state())
	}
}

// runRounds lets the autoscaler finish some rounds, and calls check meanwhile.
func (p *pool) runRounds(rounds int, check func()) {
	p.t.Helper()
	end := p.rounds + rounds
	p.runUntil(func() error {
		if check(); p.rounds < end {
			return fmt.Errorf("the autoscaler has finished %d of %d rounds", p.rounds, end)
		}
		return nil
	})
}

// switchMachines starts a machine for each new Node object of the pool, and ends those whose object is gone.
func (p *pool) switchMachines() {
	p.t.Helper()
	nodes, err := p.client.CoreV1().Nodes().List(within(p.t), metav1.ListOptions{LabelSelector: poolLabel})
	must(p.t, err)
	gone := maps.Clone(p.machines)
	for _, node := range nodes.Items {
		if delete(gone, node.Name); p.machines[node.Name] == nil {
			p.boot(node.Name)
		}
	}
	for name, n := range gone {
		p.t.Logf("the autoscaler has removed %s", name)
		must(p.t, n.Kill(within(p.t)))
		delete(p.machines, name)
	}
}

func (p *pool) boot(name string) {
	p.t.Helper()
	image, err := filepath.Abs(filepath.Join(root, "bin/shoal-image.tar"))
	must(p.t, err)
	n, err := p.cluster.AddNode(p.t.Context(), name, image)
	must(p.t, err)
	p.machines[name] = n
	importReader(p.t, n)
	if p.slow {
		must(p.t, n.Shape(within(p.t), "1mbit"))
	}
	// As with a device plugin, the GPU appears when the node is already ready.
	patch := fmt.Appendf(nil, `{"status": {"capacity": {%[1]q: "1"}, "allocatable": {%[1]q: "1"}}}`, gpu)
	_, err = p.client.CoreV1().Nodes().Patch(within(p.t), name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	must(p.t, err)
}

// empty deletes all Pods, and waits until the autoscaler has removed their nodes.
func (p *pool) empty() {
	p.t.Helper()
	p.deleteReaders()
	p.runUntil(func() error {
		if len(p.machines) > 0 {
			return fmt.Errorf("the pool still has %d nodes", len(p.machines))
		}
		return nil
	})
}

// fill makes sure that the pool has a node with the model whose GPU is taken, and that Shoal steers Pods to it.
func (p *pool) fill() {
	p.t.Helper()
	if len(p.machines) == 0 { // only if this case is run alone
		p.getsOneNode(poolPod("first", false))
	}
	p.runUntil(func() error {
		lists := p.run("kubectl", "get", "pvc", sampleName, `--output=jsonpath={.metadata.annotations}`)
		if !containsAll(lists, slices.Collect(maps.Keys(p.machines))) {
			return fmt.Errorf("the claim does not list all nodes of the pool: %s", lists)
		}
		return nil
	})
}

// getsOneNode creates a Pod, and follows it until it has read the model on a new node. The Pod keeps running.
func (p *pool) getsOneNode(pod *corev1.Pod) {
	p.t.Helper()
	p.runRounds(0, func() {}) // reads the autoscaler's counters
	old, asked := maps.Clone(p.machines), p.asked
	atMostOne := func() {
		if p.asked > asked+1 {
			p.t.Fatalf("the autoscaler has asked for %d nodes for one Pod\n%s", p.asked-asked, p.state())
		}
	}
	p.slow = pod.Labels["shoal.dev/schedule"] == "required"
	p.create(pod)

	var n *cluster.Node
	p.runUntil(func() error {
		atMostOne()
		for name, machine := range p.machines {
			if old[name] == nil {
				n = machine
				return nil
			}
		}
		return errors.New("the Pod gets no new node")
	})
	check := func() {
		atMostOne()
		if p.asked == asked {
			p.t.Fatal("the pool has a new node that the autoscaler has not counted")
		}
		if p.machines[n.Name] == nil {
			p.t.Fatalf("the autoscaler has removed the Pod's node\n%s", p.state())
		}
		if p.slow && p.pod(pod.Name).Spec.NodeName != "" && !exists(n.Proc(sampleOnNode)) {
			p.t.Fatalf("the Pod holds a GPU before its model has arrived\n%s", p.state())
		}
	}
	if p.slow {
		p.outlastsDownload(n, check)
	}
	p.runUntil(func() error {
		if check(); !ready(p.pod(pod.Name)) {
			return errors.New("the Pod is not ready: " + describe(p.client, pod))
		}
		return p.noPlaceholder()
	})
	p.runRounds(2, check)
	p.readsOnSpotNode(pod, n)
}

// getsNodeEach creates one required Pod after the other, while the nodes of the earlier ones download with idle GPUs.
// The autoscaler must not fill these with the Pods of other nodes.
func (p *pool) getsNodeEach(names ...string) {
	p.t.Helper()
	p.runRounds(0, func() {})
	old, asked := slices.Collect(maps.Keys(p.machines)), p.asked
	oldNodesStay := func() {
		if i := slices.IndexFunc(old, func(name string) bool { return p.machines[name] == nil }); i >= 0 {
			p.t.Fatalf("the autoscaler has evicted the Pod of %s\n%s", old[i], p.state())
		}
	}
	p.slow = true
	for i, name := range names {
		p.create(poolPod(name, true))
		p.runUntil(func() error {
			if oldNodesStay(); len(p.machines) <= len(old)+i {
				return fmt.Errorf("the Pod %s gets no node", name)
			}
			return nil
		})
		p.runRounds(5, oldNodesStay)
	}
	for _, n := range p.machines {
		must(p.t, n.Shape(within(p.t), ""))
	}
	p.runUntil(func() error {
		if i := slices.IndexFunc(names, func(name string) bool { return !ready(p.pod(name)) }); i >= 0 {
			return fmt.Errorf("the Pod %s is not ready", names[i])
		}
		return p.noPlaceholder()
	})
	if got := p.asked - asked; got != len(names) {
		p.t.Errorf("the autoscaler has asked for %d nodes for %d Pods\n%s", got, len(names), p.state())
	}
}

// sampleOnNode is the folder that appears on a node when the model is complete there, for Node.Proc.
const sampleOnNode = "root/var/lib/shoal/models/by-name/default." + sampleName

// outlastsDownload waits until a node with a slow link downloads the model. It lifts the limit after so many rounds
// that either autoscaler would have removed an idle node, or added another one.
func (p *pool) outlastsDownload(n *cluster.Node, check func()) {
	p.t.Helper()
	p.runUntil(func() error {
		check()
		if report, err := peerPage(within(p.t), n, "/status"); !strings.Contains(report, sampleName) {
			return errors.Join(fmt.Errorf("%s does not download the model: %s", n.Name, report), err)
		}
		return nil
	})
	p.runRounds(5, check)
	must(p.t, n.Shape(within(p.t), ""))
}

func (p *pool) noPlaceholder() error {
	selector := metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=placeholder"}
	left, err := p.client.CoreV1().Pods(shoalNS).List(within(p.t), selector)
	if err == nil && len(left.Items) > 0 {
		err = fmt.Errorf("the placeholder %s is left", left.Items[0].Name)
	}
	return err
}

func (p *pool) readsOnSpotNode(pod *corev1.Pod, n *cluster.Node) {
	p.t.Helper()
	if on := p.pod(pod.Name).Spec.NodeName; on != n.Name {
		p.t.Errorf("the Pod runs on %s, want the new node %s", on, n.Name)
	}
	node, err := p.client.CoreV1().Nodes().Get(within(p.t), n.Name, metav1.GetOptions{})
	must(p.t, err)
	if got := node.Labels[capacityType]; got != "spot" {
		p.t.Errorf("the new node has the capacity type %q, although the Pod asks for spot first", got)
	}
	read := p.run("kubectl", "exec", pod.Name, "--", "/testapp", "digests", "/model")
	for name, content := range p.sample.files {
		p.expect(read, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name))
	}
}
