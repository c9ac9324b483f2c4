package scheduling

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// refusingCluster has a scheduler that starts no Pod, and nodes that get a requested model within downloadTime.
type refusingCluster struct {
	nodes        []corev1.Node
	pods         []*corev1.Pod
	need         downloadNeed
	downloadTime func(node string) time.Duration
}

func newRefusingCluster(t *testing.T, nodes ...string) *refusingCluster {
	c := &refusingCluster{pods: []*corev1.Pod{waitingPod(t, "p", "")}, downloadTime: func(string) time.Duration { return time.Minute }}
	c.need = downloadNeed{
		required: map[string][]string{"m.default" + labelSuffix: {"m"}}, has: map[string]map[string]bool{"m": {}},
		fetchable: map[string]bool{"m": true}, hasPeer: map[string]bool{},
	}
	for _, name := range nodes {
		n := gpuNode(name)
		n.Labels[corev1.LabelTopologyZone] = name[:1]
		c.nodes, c.need.hasPeer[name] = append(c.nodes, n), true
	}
	return c
}

func (c *refusingCluster) hold(node string) {
	c.need.has["m"][node] = true
	i := slices.IndexFunc(c.nodes, func(n corev1.Node) bool { return n.Name == node })
	c.nodes[i].Labels["m.default"+labelSuffix] = labelValue
}

// downloads runs passes at an interval. It returns the nodes that have begun a download, each with the second.
func (c *refusingCluster) downloads(t *testing.T, during, every time.Duration) (all []string) {
	var r requests
	began := map[string]time.Duration{}
	for at := time.Duration(0); at < during; at += every {
		for node, since := range began {
			if at-since >= c.downloadTime(node) {
				c.hold(node)
			}
		}
		r.update(t.Context(), c.need, c.pods, newChooser(c.nodes, nil), time.Unix(1e9, 0).Add(at))
		running := map[string]time.Duration{}
		for _, node := range r.byModel(nil)["m"] {
			since, goesOn := began[node]
			if !goesOn {
				since, all = at, append(all, fmt.Sprintf("%s@%.0f", node, at.Seconds()))
			}
			running[node] = since
		}
		began = running
	}
	return all
}

func TestRefusedNodeIsReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*refusingCluster)
		want   string
	}{
		"another zone first, and with more patience": {func(*refusingCluster) {}, "a1@0 b1@90 a2@200"},
		"one trial for all holders":                  {func(c *refusingCluster) { c.hold("a1"); c.hold("b1") }, "a2@30"},
		"the Pod is in a queue":                      {func(c *refusingCluster) { c.pods[0].Status.Conditions = nil }, "a1@0"},
		"it preempts":                                {func(c *refusingCluster) { c.pods[0].Status.NominatedNodeName = "a1" }, "a1@0"},
		"it does not require its model":              {func(c *refusingCluster) { c.pods[0].Labels[earlyLabel] = labelValue }, "a1@0"},
		"it waits for a claim":                       {func(c *refusingCluster) { c.need.awaitsClaim = map[types.UID]bool{"p": true} }, "a1@0"},
		"the node gets no label":                     {func(c *refusingCluster) { c.need.has["m"]["a1"] = true }, ""},
		"its gang still waits for a download": {func(c *refusingCluster) {
			c.pods = append(c.pods, waitingPod(t, "q", ""), waitingPod(t, "r", ""))
			c.downloadTime = func(node string) time.Duration { return map[string]time.Duration{"a2": 24 * time.Hour}[node] }
		}, "a1@0 a2@0"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := newRefusingCluster(t, "a1", "a2", "b1")
			c.change(cluster)
			if got := strings.Join(cluster.downloads(t, time.Hour, waitingCheckInterval), " "); got != c.want {
				t.Errorf("the downloads are %q, want %q", got, c.want)
			}
		})
	}
}

func TestHopelessPodFillsFewNodes(t *testing.T) {
	var nodes []string
	for i := range 30 {
		nodes = append(nodes, fmt.Sprint("a", i))
	}
	if got := newRefusingCluster(t, nodes...).downloads(t, 24*time.Hour, time.Minute); len(got) != 14 {
		t.Errorf("%d downloads on the first day: %s", len(got), got)
	}
}
