package scheduling

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/tracker/wire"
)

// waitingPod returns an unschedulable Pod that needs one GPU and requires the model m. spec has further fields in YAML.
func waitingPod(t *testing.T, name, spec string) *corev1.Pod {
	t.Helper()
	var pod corev1.Pod
	err := yaml.UnmarshalStrict(fmt.Appendf(nil, `{metadata: {name: %s, namespace: default, labels: {app: server}},
status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable}]},
spec: {containers: [{name: c, resources: {requests: {nvidia.com/gpu: 1}}}],
volumes: [{name: m, persistentVolumeClaim: {claimName: m}}], %s}}`, name, spec), &pod)
	if err != nil {
		t.Fatal(err)
	}
	pod.UID = types.UID(name)
	require(&pod, pod.Namespace)
	return &pod
}

// gpuNode returns a node with two GPUs. Its zone is the first letter of its name.
func gpuNode(name string) corev1.Node {
	room := corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("2"), corev1.ResourcePods: resource.MustParse("9")}
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name, "zone": name[:1]}},
		Status:     corev1.NodeStatus{Allocatable: room},
	}
}

const (
	apart = `affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [
{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: server}}}]}}`
	spread = `topologySpreadConstraints: [
{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: server}}}]`
)

func TestStandIns(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		name string
		// Lists of nodes. running has a node for each replica that runs.
		nodes, holders, running, kept, young, noPeer, softTaint string
		pods                                                    int
		spec                                                    string
		change                                                  func(*corev1.Pod)
		status                                                  wire.ModelStatus
		paused                                                  bool
		want, downloads                                         string // want has what each Pod gets
	}{
		{name: "no node", pods: 2, want: "placeholder placeholder"},
		{name: "a holder has room", nodes: "a", holders: "a", pods: 1, want: "-"},
		{name: "the holder is full", nodes: "a", holders: "a", running: "a a", pods: 1, want: "placeholder"},
		{name: "a node downloads", nodes: "a", pods: 3, want: "keeper:a+room keeper:a+room placeholder", downloads: "a"},
		{name: "the node that was added", nodes: "a b", kept: "b", pods: 1, want: "keeper:b+room", downloads: "b"},
		{name: "it has no peer yet", nodes: "a", young: "a", noPeer: "a", pods: 1, want: "keeper:a+room"},
		{name: "it never gets a peer", nodes: "a", kept: "a", noPeer: "a", pods: 1, want: "keeper:a+room"},
		{name: "another pool has no peers", nodes: "a", noPeer: "a", pods: 1, want: "placeholder"},
		{name: "it has the model, and the Pod is not bound yet", nodes: "a", holders: "a", kept: "a", pods: 1, want: "keeper:a"},
		{
			name: "its download fails", nodes: "a", kept: "a", pods: 1, want: "keeper:a+room", downloads: "a",
			status: wire.ModelStatus{FailedRequests: []wire.NodeNote{{Node: "a"}}},
		},
		{name: "it preloads", nodes: "a", kept: "a", status: wire.ModelStatus{Wanted: 1}, pods: 1, want: "keeper:a+room", downloads: "a"},
		{name: "other nodes preload", nodes: "a", status: wire.ModelStatus{Wanted: 1}, pods: 3, want: "room room placeholder"},
		{name: "it has a soft taint", nodes: "a", softTaint: "a", pods: 1, want: "keeper:a+room", downloads: "a"},
		{name: "paused", paused: true, pods: 1, want: "-"},
		{
			name: "replicas keep apart", nodes: "a b", holders: "a", running: "a", spec: apart, pods: 2,
			want: "keeper:b+room placeholder", downloads: "b",
		},
		{
			name: "replicas spread", nodes: "a1 b1 b2", holders: "a1 b1", running: "a1 a1 b1", spec: spread, pods: 3,
			want: "- keeper:b2+room placeholder", downloads: "b2",
		},
		{name: "devices of DRA", spec: "resourceClaims: [{name: gpu}]", pods: 1, want: "obstacle"},
		{name: "a resource that no node lists", nodes: "a", pods: 1, want: "keeper:a+placeholder", downloads: "a", change: func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Requests["rdma/hca"] = resource.MustParse("1")
		}},
		{
			name: "it will preempt", nodes: "a", running: "a a", pods: 1, want: "keeper:a", downloads: "a",
			change: func(p *corev1.Pod) { p.Spec.Priority = new(int32(1)) },
		},
		{name: "in a queue", change: func(p *corev1.Pod) { p.Status.Conditions = nil }, pods: 1, want: "-"},
		{name: "it preempts", change: func(p *corev1.Pod) { p.Status.NominatedNodeName = "a" }, pods: 1, want: "-"},
		{
			name: "its own delay", pods: 1, want: "-",
			change: func(p *corev1.Pod) {
				p.CreationTimestamp.Time, p.Annotations[ownDelayAnnotation] = now.Add(-time.Minute), "10m"
			},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			set := func(names string) map[string]bool {
				all := map[string]bool{}
				for name := range strings.FieldsSeq(names) {
					all[name] = true
				}
				return all
			}
			need := downloadNeed{
				required: map[string][]string{"m.default" + labelSuffix: {"m"}}, has: map[string]map[string]bool{"m": set(c.holders)},
				models: map[string]wire.ModelStatus{"m": c.status}, fetchable: map[string]bool{"m": !c.paused},
				hasPeer: set(c.nodes), kept: set(c.kept),
			}
			delete(need.hasPeer, c.noPeer)
			var nodes []corev1.Node
			for name := range strings.FieldsSeq(c.nodes) {
				n := gpuNode(name)
				if name == c.young {
					n.CreationTimestamp.Time = now
				}
				if name == c.softTaint {
					n.Spec.Taints = []corev1.Taint{{Key: "spot", Effect: corev1.TaintEffectPreferNoSchedule}}
				}
				nodes = append(nodes, n)
			}
			var running []corev1.Pod
			for node := range strings.FieldsSeq(c.running) {
				running = append(running, *waitingPod(t, "running", "nodeName: "+node))
			}
			need.running = neighboursOf(running, nodes)
			var waiting []*corev1.Pod
			for i := range c.pods {
				waiting = append(waiting, waitingPod(t, fmt.Sprint("p", i), c.spec))
				if c.change != nil {
					c.change(waiting[i])
				}
			}
			r := requests{current: map[download]bool{{"m", c.kept}: true}}
			var got []string
			for _, place := range r.update(t.Context(), need, waiting, newChooser(nodes, running), now) {
				pods, prospect := neededPods(&place, now)
				var kinds []string
				for _, pod := range pods {
					switch {
					case pod.Spec.NodeName != "":
						kinds = append(kinds, "keeper:"+pod.Spec.NodeName)
					case pod.Spec.Affinity.PodAntiAffinity == nil: // it fits beside a keeper
						kinds = append(kinds, "room")
					default:
						kinds = append(kinds, "placeholder")
					}
				}
				if prospect.Obstacle != "" {
					kinds = append(kinds, "obstacle")
				}
				got = append(got, cmp.Or(strings.Join(kinds, "+"), "-"))
			}
			if downloads := strings.Join(r.byModel(nil)["m"], " "); strings.Join(got, " ") != c.want || downloads != c.downloads {
				t.Errorf("got %q and downloads on %q, want %q and %q", got, downloads, c.want, c.downloads)
			}
		})
	}
}

// The placeholders of replicas avoid each other as the replicas do, and also avoid the replicas.
func TestPlaceholdersKeepApart(t *testing.T) {
	of := func(name, spec string) *corev1.Pod {
		return placeholderFor(withoutRequirement(waitingPod(t, name, spec)))
	}
	a, b, other := of("a", apart+","+spread), of("b", apart+","+spread), of("c", "")
	if a.Name == b.Name || a.Labels["app"] != "" {
		t.Fatalf("the placeholders have the names %s and %s, and the labels %v", a.Name, b.Name, a.Labels)
	}
	terms := a.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	avoids := func(pod *corev1.Pod) bool {
		pod.Namespace = cmp.Or(pod.Namespace, "shoal-system")
		return slices.ContainsFunc(terms, func(term corev1.PodAffinityTerm) bool { return matcherOf(term, "shoal-system")(pod) })
	}
	if replica := waitingPod(t, "replica", ""); !avoids(b) || !avoids(replica) || avoids(other) {
		t.Errorf("it avoids a sibling: %t, a replica: %t, another placeholder: %t", avoids(b), avoids(replica), avoids(other))
	}
	spreads := matcherOf(corev1.PodAffinityTerm{LabelSelector: a.Spec.TopologySpreadConstraints[0].LabelSelector}, "shoal-system")
	if !spreads(b) || spreads(other) {
		t.Errorf("it spreads with a sibling: %t, with another placeholder: %t", spreads(b), spreads(other))
	}
}

// Karpenter ignores a Pod whose node affinity names hosts.
func TestPlaceholdersNameNoHosts(t *testing.T) {
	pod := withoutRequirement(waitingPod(t, "a", ""))
	wants := avoid(pod, map[string][]string{corev1.LabelHostname: {"a1"}, "zone": {"b"}})
	for name, want := range map[string]bool{"a1": false, "a2": true, "b1": false} {
		if got := (usage{}).fits(wants, new(gpuNode(name))); got != want {
			t.Errorf("it fits on %s: %t", name, got)
		}
	}
	if got := placeholderFor(pod).Spec.Affinity.NodeAffinity.String(); strings.Contains(got, corev1.LabelHostname) || !strings.Contains(got, "zone") {
		t.Errorf("the placeholder has %s", got)
	}
}

// Karpenter would add a spot node for a placeholder that kept its first alternative.
func TestPlaceholderOnNode(t *testing.T) {
	pod := withoutRequirement(waitingPod(t, "a", `affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
{matchExpressions: [{key: zone, operator: In, values: [s]}]}, {matchExpressions: [{key: zone, operator: In, values: [o]}]}]},
preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: zone, operator: In, values: [s]}]}}]}}`))
	got := placeholderOn(new(gpuNode("on-demand")), pod)
	wants := needsOf(got)
	if !(usage{}).fits(wants, new(gpuNode("on-demand"))) || (usage{}).fits(wants, new(gpuNode("spot"))) || len(preferences(got)) > 0 {
		t.Errorf("the placeholder has %s", got.Spec.Affinity)
	}
	if got.Name == placeholderFor(pod).Name {
		t.Error("it cannot replace the placeholder that has asked for the node")
	}
}

// A placeholder has the Pod's own rules and not the label, wherever admission has put that.
func TestPlaceholderLacksTheLabel(t *testing.T) {
	const own = `nodeSelector: {zone: a}, affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [a2]}%s]}]}}}`
	const label = "m.default" + labelSuffix
	inSelector := waitingPod(t, "a", fmt.Sprintf(own, ""))
	inBoth := waitingPod(t, "a", fmt.Sprintf(own, ", {key: "+label+", operator: Exists}"))
	inTerms := inBoth.DeepCopy()
	delete(inTerms.Spec.NodeSelector, label)
	for name, pod := range map[string]*corev1.Pod{"selector": inSelector, "terms": inTerms, "a copy has both": inBoth} {
		if got := requiredLabel(pod); got != label {
			t.Fatalf("%s: the Pod requires %q", name, got)
		}
		wants := needsOf(placeholderFor(withoutRequirement(pod)))
		for node, want := range map[string]bool{"a1": true, "a2": false, "b1": false} {
			if got := (usage{}).fits(wants, new(gpuNode(node))); got != want {
				t.Errorf("%s: the placeholder fits on %s: %t", name, node, got)
			}
		}
		holder := gpuNode("a1")
		before := (usage{}).fits(needsOf(pod), &holder)
		holder.Labels[label] = labelValue
		if after := (usage{}).fits(needsOf(pod), &holder); before || !after {
			t.Errorf("%s: the Pod fits without the label: %t, and with it: %t", name, before, after)
		}
	}
}
