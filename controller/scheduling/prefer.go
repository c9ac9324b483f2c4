package scheduling

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// maxPreferred is the maximum number of nodes in an annotation. More would not help the scheduler, and each new Pod
// gets a copy of the list.
const maxPreferred = 50

// holder is a node that has a model.
type holder struct {
	host string  // the label kubernetes.io/hostname, which may differ from the node's name
	free float64 // freeResources; only set if a model has more than maxPreferred holders
}

func byRoom(a, b holder) int {
	return cmp.Or(cmp.Compare(b.free, a.free), strings.Compare(a.host, b.host))
}

// rankedNodes are all nodes. They are sorted once for all models.
type rankedNodes struct {
	sorted []holder // byRoom
	byName map[string]holder
	names  map[string]string // by host
}

func rankNodes(nodes []corev1.Node, free map[string]float64) rankedNodes {
	r := rankedNodes{byName: make(map[string]holder, len(nodes)), names: make(map[string]string, len(nodes))}
	for i := range nodes {
		if name, host := nodes[i].Name, nodes[i].Labels[corev1.LabelHostname]; host != "" {
			r.byName[name], r.names[host] = holder{host, free[name]}, name
		}
	}
	r.sorted = slices.SortedFunc(maps.Values(r.byName), byRoom)
	return r
}

// shortlist returns the nodes among the sorted names that preferredNodes has to see. Of many, these
// are the best ones and those in the list before.
func (r rankedNodes) shortlist(names []string, before string) (nodes []holder) {
	if len(names) > 4*maxPreferred {
		few := map[string]bool{}
		add := func(host string) {
			if _, holds := slices.BinarySearch(names, r.names[host]); holds {
				few[r.names[host]] = true
			}
		}
		for i := 0; i < len(r.sorted) && len(few) <= maxPreferred; i++ {
			add(r.sorted[i].host)
		}
		for host := range strings.SplitSeq(before, ",") {
			add(host)
		}
		names = slices.Collect(maps.Keys(few))
	}
	for _, name := range names {
		if n, ok := r.byName[name]; ok {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// preferredNodes returns the value of the annotation: the hosts that new Pods should prefer, separated by commas. If
// there are more than maxPreferred, it lists those with the most free resources.
//
// The parameter before is the current value. A full list is kept as long as all its nodes have the model and together
// have at least half the free resources of the best possible list. Otherwise, each Pod that starts or ends would change
// the list. For example, 100 nodes have the model. The 50 listed nodes have 20 % free on average, and the 50 others 80
// %: the others are listed instead. If the listed nodes had 50 % free, they would stay.
func preferredNodes(nodes []holder, before string) string {
	if len(nodes) > maxPreferred {
		nodes = slices.SortedFunc(slices.Values(nodes), byRoom)
		best, listed := nodes[:maxPreferred], nodesInList(nodes, before)
		if len(listed) == maxPreferred && sumFree(listed) >= sumFree(best)/2 {
			return before
		}
		nodes = best
	}
	var hosts []string
	for _, n := range nodes {
		hosts = append(hosts, n.host)
	}
	slices.Sort(hosts)
	return strings.Join(hosts, ",")
}

// nodesInList returns the nodes whose hosts are in list.
func nodesInList(nodes []holder, list string) []holder {
	in := map[string]bool{}
	for host := range strings.SplitSeq(list, ",") {
		in[host] = true
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(n holder) bool { return !in[n.host] })
}

func sumFree(nodes []holder) (sum float64) {
	for _, n := range nodes {
		sum += n.free
	}
	return sum
}

// freeResources returns the freeShare of each node.
func freeResources(nodes []corev1.Node, pods []corev1.Pod) map[string]float64 {
	used, free := usageOf(pods), map[string]float64{}
	for i := range nodes {
		free[nodes[i].Name] = used.freeShare(&nodes[i])
	}
	return free
}

// NodeIsUp reports whether a node is ready, or has not reported its state yet.
func NodeIsUp(n *corev1.Node) bool {
	return !slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue
	})
}
