package scheduling

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shoal-project/shoal/internal/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// driver is the CSI driver of Shoal's peers. A node that has it can fetch models.
	driver = "csi.shoal.dev"
	// maxServed is for how many waiting Pods nodes are looked for at a time, the oldest first.
	maxServed = 200
	// avoidFailed is how long a node is not asked for a model that it has failed to get.
	avoidFailed = 10 * time.Minute
)

// download is a model on a node.
type download struct{ model, node string }

// requests are the downloads for Pods that require their models, and fit on no node that has them.
type requests struct {
	current map[download]bool
	failed  map[download]time.Time
}

// byModel returns the nodes of the current requests, sorted.
func (r *requests) byModel() map[string][]string {
	all := map[string][]string{}
	for d := range r.current {
		all[d.model] = append(all[d.model], d.node)
	}
	for _, nodes := range all {
		slices.Sort(nodes)
	}
	return all
}

// downloadNeed is what requests depend on, besides Pods and nodes.
type downloadNeed struct {
	required  map[string][]string        // the result of requiredLabels
	has       map[string]map[string]bool // by model and node
	models    map[string]wire.ModelStatus
	fetchable map[string]bool // by model
	hasPeer   map[string]bool // by node
}

// updateRequests replaces the current requests. pods are those that require their models, the oldest first.
func (c *Controller) updateRequests(ctx context.Context, need downloadNeed, pods []corev1.Pod, nodes []corev1.Node) error {
	var waiting []*corev1.Pod
	for i := range pods {
		// A Pod with a gate may wait in a queue for days.
		p := &pods[i]
		if isUnscheduled(p) && len(p.Spec.SchedulingGates) == 0 && need.required[requiredLabel(p)] != nil && len(waiting) < maxServed {
			waiting = append(waiting, p)
		}
	}
	var running corev1.PodList
	var drivers storagev1.CSINodeList
	if len(waiting) > 0 { // the first call starts to cache the Pods of all nodes
		if err := errors.Join(c.client.List(ctx, &running), c.client.List(ctx, &drivers)); err != nil {
			return err
		}
	}
	need.hasPeer = map[string]bool{}
	for _, n := range drivers.Items {
		need.hasPeer[n.Name] = slices.ContainsFunc(n.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
	}
	c.requests.update(need, waiting, nodes, usageOf(running.Items), time.Now())
	return nil
}

// update places each waiting Pod on a node, in thought, and requests the models that this node lacks. Pods share nodes
// as far as they fit, and a download stays on its node while a Pod fits there. It changes used.
func (r *requests) update(need downloadNeed, waiting []*corev1.Pod, nodes []corev1.Node, used usage, now time.Time) {
	r.noteFailures(need.models, now)
	before := r.current
	r.current = map[download]bool{}
	for _, pod := range waiting {
		models, wants := need.required[requiredLabel(pod)], needsOf(withoutRequirement(pod))
		node := used.bestNode(wants, nodes, func(n *corev1.Node) int {
			score := 1
			for _, model := range models {
				switch d := (download{model, n.Name}); {
				case need.has[model][n.Name]:
					score += 2
				case !need.fetchable[model] || !need.hasPeer[n.Name] || !r.failed[d].IsZero():
					return 0
				case before[d] || r.current[d]:
					score++
				case isBeingPreloaded(need.models[model]): // the Pod may fit on one of those nodes
					return 0
				}
			}
			return score
		})
		if node == nil {
			continue
		}
		used.add(node.Name, wants.requests)
		for _, model := range models {
			if !need.has[model][node.Name] {
				r.current[download{model, node.Name}] = true
			}
		}
	}
}

func isBeingPreloaded(m wire.ModelStatus) bool { return m.Wanted > m.OnDisk+m.Failed+m.Silent }

// noteFailures remembers the nodes that cannot get a requested model. If no mirror can read the image, or no mirror sends
// the right bytes, the nodes are not to blame, and keep trying.
func (r *requests) noteFailures(models map[string]wire.ModelStatus, now time.Time) {
	if r.failed == nil {
		r.failed = map[download]time.Time{}
	}
	maps.DeleteFunc(r.failed, func(_ download, at time.Time) bool { return now.Sub(at) >= avoidFailed })
	for name, m := range models {
		for _, f := range m.FailedRequests {
			isBlameless := m.MirrorState == "Failed" || f.Reason == stuck.ImageDamaged || f.Reason == stuck.Unreachable
			if d := (download{name, f.Node}); r.current[d] && !isBlameless {
				r.failed[d] = now
			}
		}
	}
}

// withoutRequirement returns a copy of a Pod that does not require its models.
func withoutRequirement(pod *corev1.Pod) *corev1.Pod {
	label, free := requiredLabel(pod), pod.DeepCopy()
	for _, term := range free.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for i, e := range term.MatchExpressions {
			if e.Key == label { // replaced by one that is always true, because an empty term matches no node
				term.MatchExpressions[i] = corev1.NodeSelectorRequirement{Key: "shoal.dev/unused", Operator: corev1.NodeSelectorOpDoesNotExist}
			}
		}
	}
	return free
}
