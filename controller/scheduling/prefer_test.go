package scheduling

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/controller/internal/podview"
)

// holders returns the nodes n000, n001, ... with the given free shares.
func holders(free ...float64) []holder {
	nodes := make([]holder, len(free))
	for i := range free {
		nodes[i] = holder{fmt.Sprintf("n%03d", i), free[i]}
	}
	return nodes
}

// hosts returns the list of the nodes from first to last.
func hosts(first, last int) string {
	var names []string
	for i := first; i <= last; i++ {
		names = append(names, fmt.Sprintf("n%03d", i))
	}
	return strings.Join(names, ",")
}

func TestPreferredNodes(t *testing.T) {
	few := holders(0, 1, 0.5)
	slices.Reverse(few)
	busy := holders(slices.Concat(slices.Repeat([]float64{0.2}, 50), slices.Repeat([]float64{0.8}, 50))...)
	even := holders(slices.Concat(slices.Repeat([]float64{0.5}, 50), slices.Repeat([]float64{0.8}, 50))...)
	for _, c := range []struct {
		name         string
		nodes        []holder
		before, want string
	}{
		{"none", nil, "n000", ""},
		{"few: sorted by name", few, "", hosts(0, 2)},
		{"many: the ones with the most free resources", busy, "", hosts(50, 99)},
		{"many: the listed ones have become busy", busy, hosts(0, 49), hosts(50, 99)},
		{"many: the listed ones are good enough", even, hosts(0, 49), hosts(0, 49)},
		{"many: a listed one has lost the model", even, hosts(1, 49) + ",x", hosts(50, 99)},
		{"many: all are full", holders(make([]float64, 60)...), hosts(10, 59), hosts(10, 59)},
	} {
		if got := preferredNodes(c.nodes, c.before); got != c.want {
			t.Errorf("%s: %s\nwant %s", c.name, got, c.want)
		}
	}
}

func TestFreeResources(t *testing.T) {
	const gpu = "nvidia.com/gpu"
	list := func(cpu, gpus string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), gpu: resource.MustParse(gpus)}
	}
	node := func(name string) corev1.Node {
		return corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Allocatable: list("64", "8")}}
	}
	always := corev1.ContainerRestartPolicyAlways
	pod := func(node string, cpu, gpus string) corev1.Pod {
		asks := func(l corev1.ResourceList) corev1.ResourceRequirements {
			return corev1.ResourceRequirements{Requests: l}
		}
		p := &corev1.Pod{Spec: corev1.PodSpec{
			NodeName:   node,
			Containers: []corev1.Container{{Resources: asks(list(cpu, gpus))}},
			InitContainers: []corev1.Container{
				{Resources: asks(list("16", "2"))}, // the scheduler counts it if it is larger than the others
				{Resources: asks(list("8", "0")), RestartPolicy: &always},
			},
		}}
		if _, err := podview.Trim(p); err != nil {
			t.Fatal(err)
		}
		return *p
	}
	cordoned, down := node("cordoned"), node("down")
	cordoned.Spec.Unschedulable = true
	down.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
	got := freeResources(
		[]corev1.Node{node("idle"), node("cpu"), node("gpu"), node("full"), node("init"), cordoned, down},
		[]corev1.Pod{pod("cpu", "40", "1"), pod("gpu", "0", "4"), pod("gpu", "0", "2"), pod("full", "0", "8"), pod("init", "0", "1")},
	)
	for name, want := range map[string]float64{"idle": 1, "cpu": 0.25, "gpu": 0.25, "full": 0, "init": 0.75, "cordoned": 0, "down": 0} {
		if got[name] != want {
			t.Errorf("%s has %v free, want %v", name, got[name], want)
		}
	}
}

// manyHolders returns 2,000 nodes, and the names and holders of a share of them.
func manyHolders(random *rand.Rand, share float64) (ranked rankedNodes, names []string, all []holder) {
	nodes, free := make([]corev1.Node, 2000), map[string]float64{}
	for i := range nodes {
		name, host := fmt.Sprintf("n%04d", i), fmt.Sprint("h", i)
		nodes[i].Name, nodes[i].Labels = name, map[string]string{corev1.LabelHostname: host}
		free[name] = float64(random.IntN(9)) / 8
		if random.Float64() < share {
			names, all = append(names, name), append(all, holder{host, free[name]})
		}
	}
	return rankNodes(nodes, free), names, all
}

func TestShortlistChangesNoChoice(t *testing.T) {
	random, list := rand.New(rand.NewPCG(1, 2)), ""
	for round := range 100 {
		ranked, names, all := manyHolders(random, []float64{0.02, 0.15, 0.99, 1, 1}[round%5])
		got := preferredNodes(ranked.shortlist(names, list), list)
		list = preferredNodes(all, list)
		if got != list {
			t.Fatalf("round %d: got %s, want %s", round, got, list)
		}
	}
}

// BenchmarkPreferredNodes measures the list of one model that 2,000 nodes have.
func BenchmarkPreferredNodes(b *testing.B) {
	ranked, names, all := manyHolders(rand.New(rand.NewPCG(1, 2)), 1)
	list := preferredNodes(all, "")
	b.Run("all", func(b *testing.B) {
		for b.Loop() {
			preferredNodes(all, list)
		}
	})
	b.Run("shortlist", func(b *testing.B) {
		for b.Loop() {
			preferredNodes(ranked.shortlist(names, list), list)
		}
	})
}
