package scheduling

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/shoal-project/shoal/controller/internal/devices"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// driver is the CSI driver of Shoal's peers. A node that has it can fetch models.
	driver = "csi.shoal.dev"
	// maxServed is for how many waiting Pods nodes are looked for at a time, the oldest first.
	maxServed = 200
	// avoidFailed is how long a node is not asked for a model that it has failed to get.
	avoidFailed = 10 * time.Minute
	// peerStart is how long a new node may take until it has a peer.
	peerStart = 5 * time.Minute
)

// download is a model on a node.
type download struct{ model, node string }

// requests are the downloads for Pods that require their models, and fit on no node that has them.
type requests struct {
	current map[download]bool
	failed  map[download]time.Time
	trials  map[types.UID]*trial
	placed  []placement // the last result of update
}

// byModel returns the nodes of the current requests, sorted. Each draft has an entry, because its packing waits for the choice.
func (r *requests) byModel(drafts map[string]bool) map[string][]string {
	all := map[string][]string{}
	for model, isDraft := range drafts {
		if isDraft {
			all[model] = []string{}
		}
	}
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
	required    map[string][]string        // the result of requiredLabels
	has         map[string]map[string]bool // by model and node
	models      map[string]wire.ModelStatus
	fetchable   map[string]bool // by model
	unfinished  map[string]bool // the same
	drafts      map[string]bool // the same
	hasPeer     map[string]bool // by node
	kept        map[string]bool // the nodes with a keeper
	running     []neighbour
	devices     map[types.UID]*devices.Request
	awaitsClaim map[types.UID]bool // see restrictToVolumes
}

// placement is where a waiting Pod is expected.
type placement struct {
	choice
	pod       *corev1.Pod // without its requirement, and with all rules that rules.go adds
	models    []string
	fetchable bool         // whether a new node could get the models
	refused   *corev1.Node // the node that the Pod has just given up, or nil
	lacks     bool         // whether the node lacks any of the models
	keep      bool         // whether the node has to stay for the Pod
	free      bool         // whether the scheduler may give the Pod any node now
}

// updateRequests replaces the current requests, and the placeholders. pods are those that require their models, the
// oldest first. It returns the prospects by model.
func (c *Controller) updateRequests(ctx context.Context, need downloadNeed, volumes *modelVolumes, pods []corev1.Pod, nodes []corev1.Node) (map[string]Prospect, error) {
	waiting, err := c.duePods(ctx, &need, volumes, pods)
	if err != nil {
		return nil, err
	}
	var running []corev1.Pod
	var drivers storagev1.CSINodeList
	if len(waiting) > 0 {
		running, err = listRunning(ctx, c.client)
		if err := errors.Join(err, c.client.List(ctx, &drivers, client.UnsafeDisableDeepCopy)); err != nil {
			return nil, err
		}
	}
	need.hasPeer, need.kept, need.running = map[string]bool{}, map[string]bool{}, neighboursOf(pods, nodes)
	for _, n := range drivers.Items {
		need.hasPeer[n.Name] = slices.ContainsFunc(n.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
	}
	// A Pod may have got its node between the two lists. If it counted twice, it would seem to need a new node.
	hasNode := map[types.UID]bool{}
	for i := range running {
		hasNode[running[i].UID] = true
	}
	waiting = slices.DeleteFunc(waiting, func(p *corev1.Pod) bool { return hasNode[p.UID] })
	if c.placeholders == nil {
		c.requests.update(ctx, need, waiting, newChooser(nodes, running), time.Now())
		c.tellOfRefusals()
		return nil, nil
	}
	existing, err := c.placeholders.list(ctx)
	if err != nil {
		return nil, err
	}
	for i := range existing {
		need.kept[existing[i].Spec.NodeName] = true
	}
	others := slices.DeleteFunc(running, func(p corev1.Pod) bool { return c.placeholders.owns(&p) })
	now := time.Now()
	placed := c.requests.update(ctx, need, waiting, newChooser(nodes, others), now)
	c.tellOfRefusals()
	return c.placeholders.update(ctx, placed, existing, now)
}

// duePods returns copies of the Pods for which nodes are looked for. It adds their devices and claims to need.
func (c *Controller) duePods(ctx context.Context, need *downloadNeed, volumes *modelVolumes, pods []corev1.Pod) (due []*corev1.Pod, _ error) {
	inventory := c.devices.Inventory()
	need.devices, need.awaitsClaim = map[types.UID]*devices.Request{}, map[types.UID]bool{}
	for i := 0; i < len(pods) && len(due) < maxServed; i++ {
		p := &pods[i]
		// A Pod with a gate may wait in a queue for days.
		if !isUnscheduled(p) || len(p.Spec.SchedulingGates) > 0 || !volumes.knowsAll(p) || need.required[requiredLabel(p)] == nil {
			continue
		}
		var request *devices.Request
		var err error
		if inventory != nil {
			if request, err = inventory.RequestOf(ctx, p); err != nil { // most Pods can still get a node, and trials correct the rest
				log.FromContext(ctx).Error(err, "nodes are chosen without their devices: let the controller list and watch resource.k8s.io")
				inventory = nil
			}
		}
		if request != nil && request.Incomplete {
			continue
		}
		p = p.DeepCopy()
		if need.awaitsClaim[p.UID], err = c.bound.restrictToVolumes(ctx, c.apiServer, p, volumes); err != nil {
			return nil, err
		}
		due, need.devices[p.UID] = append(due, p), request
	}
	return due, nil
}

// neighboursOf returns the Pods that have a node, and are not being deleted.
func neighboursOf(pods []corev1.Pod, nodes []corev1.Node) (all []neighbour) {
	byName := map[string]*corev1.Node{}
	for i := range nodes {
		byName[nodes[i].Name] = &nodes[i]
	}
	for i := range pods {
		if node := byName[pods[i].Spec.NodeName]; node != nil && pods[i].DeletionTimestamp.IsZero() {
			all = append(all, neighbour{&pods[i], node})
		}
	}
	return all
}

// update places each waiting Pod on a node, in thought, and requests the models that this node lacks. Pods share nodes
// as far as they fit, and a download stays on its node while a Pod fits there.
func (r *requests) update(ctx context.Context, need downloadNeed, waiting []*corev1.Pod, from *chooser, now time.Time) (placed []placement) {
	r.noteFailures(need.models, now)
	before, neighbours := r.current, slices.Clone(need.running)
	arriving := r.arriving(&need)
	r.current, r.trials = map[download]bool{}, continueTrials(r.trials, waiting, now)
	for _, pod := range r.placedFirst(waiting) {
		place := placement{pod: withoutRequirement(pod), models: need.required[requiredLabel(pod)]}
		place.fetchable = !slices.ContainsFunc(place.models, func(model string) bool { return !need.fetchable[model] })
		place.free = isEarly(pod) && !slices.ContainsFunc(place.models, func(model string) bool { return need.unfinished[model] })
		wants := avoid(place.pod, forbiddenDomains(pod, neighbours, need.holdersOf(place.models, from.nodes)))
		wants.devices = need.devices[pod.UID]
		rank := func(n *corev1.Node) int { return r.rank(&need, before, place.models, n, now) }
		trial := r.trials[pod.UID]
		place.choice = from.choose(ctx, pod, wants, func(n *corev1.Node) int {
			return trial.score(n, rank(n), need.lacks(place.models, n.Name))
		})
		// A gang starts only when all of its Pods have nodes. So no node is blamed while others get the same models.
		couldStart := place.node != nil && isRefusedBy(pod, place.node) && !need.awaitsClaim[pod.UID] &&
			!slices.ContainsFunc(place.models, func(model string) bool { return arriving[model] })
		if trial.observe(place.node, couldStart, now) {
			place.refused = place.node
		}
		if node := place.node; node != nil {
			neighbours = append(neighbours, neighbour{pod, node})
			place.lacks, place.keep = need.lacks(place.models, node.Name), need.kept[node.Name]
			if place.lacks && rank(node) != rankPreloading {
				place.keep = true
				r.request(&need, place.models, node.Name)
			}
			r.keepDrafts(&need, place.models, node.Name)
		}
		placed = append(placed, place)
	}
	for _, n := range need.running { // the download must not end before the kubelet asks for it
		if isEarly(n.pod) && n.pod.Status.Phase == corev1.PodPending {
			for _, model := range need.required[requiredLabel(n.pod)] {
				r.current[download{model, n.node.Name}] = true
			}
		}
	}
	r.placed = placed
	return placed
}

// placedFirst puts the Pods that have a node already before the others. Otherwise, an older Pod whose model comes later
// would take such a node, and its download would begin again elsewhere.
func (r *requests) placedFirst(waiting []*corev1.Pod) []*corev1.Pod {
	var placed, others []*corev1.Pod
	for _, pod := range waiting {
		if r.trials[pod.UID].node != "" {
			placed = append(placed, pod)
		} else {
			others = append(others, pod)
		}
	}
	return append(placed, others...)
}

// arriving returns the models that a requested node is fetching.
func (r *requests) arriving(need *downloadNeed) map[string]bool {
	models := map[string]bool{}
	for d := range r.current {
		if !need.has[d.model][d.node] && r.failed[d].IsZero() {
			models[d.model] = true
		}
	}
	return models
}

// request asks a node for the models that it lacks, as soon as it has a peer.
func (r *requests) request(need *downloadNeed, models []string, node string) {
	for _, model := range models {
		if !need.has[model][node] && need.hasPeer[node] {
			r.current[download{model, node}] = true
		}
	}
}

// keepDrafts lets a node keep the drafts that it has. Other nodes may still be fetching from it, and the source
// would have to send again what no node offers.
func (r *requests) keepDrafts(need *downloadNeed, models []string, node string) {
	for _, model := range models {
		if need.drafts[model] && need.has[model][node] {
			r.current[download{model, node}] = true
		}
	}
}

func (need *downloadNeed) lacks(models []string, node string) bool {
	return slices.ContainsFunc(models, func(model string) bool { return !need.has[model][node] })
}

// Ranks of a node for a waiting Pod, the worst first. A node with the rank 0 is not for the Pod.
const (
	// rankFailing: the node was kept for the Pod, and cannot fetch. A new node of the same pool would do no better.
	rankFailing = iota + 1
	// rankStarting: the node is new, and has no peer yet.
	rankStarting
	// rankPreloading: other nodes preload a model, and the Pod may fit on one of those.
	rankPreloading
	// rankUsable: the node can fetch the models. It gets one more point for each that it fetches, and two for each that it has.
	rankUsable
)

// rank returns the rank of a node for a Pod with these models. before are the earlier requests.
func (r *requests) rank(need *downloadNeed, before map[download]bool, models []string, n *corev1.Node, now time.Time) int {
	rank, points := rankUsable, 0
	for _, model := range models {
		switch d := (download{model, n.Name}); {
		case need.has[model][n.Name]:
			points += 2
		case !need.fetchable[model]:
			return 0
		case !need.hasPeer[n.Name] && now.Sub(n.CreationTimestamp.Time) < peerStart:
			rank = min(rank, rankStarting)
		case !need.hasPeer[n.Name] || !r.failed[d].IsZero():
			if !need.kept[n.Name] {
				return 0
			}
			rank = rankFailing
		case before[d] || r.current[d] || need.kept[n.Name]:
			points++
		case isBeingPreloaded(need.models[model]):
			rank = min(rank, rankPreloading)
		}
	}
	if rank < rankUsable {
		return rank
	}
	return rank + points
}

// holdersOf returns the nodes that have all of the models.
func (need *downloadNeed) holdersOf(models []string, nodes []corev1.Node) (holders []*corev1.Node) {
	for i := range nodes {
		if !need.lacks(models, nodes[i].Name) {
			holders = append(holders, &nodes[i])
		}
	}
	return holders
}

func isBeingPreloaded(m wire.ModelStatus) bool { return m.Wanted > m.OnDisk+m.Failed+m.Silent }

// noteFailures remembers the nodes that cannot get a requested model. If no mirror can read the image, or no mirror sends
// the right bytes, or a signature is missing, the nodes are not to blame, and keep trying.
func (r *requests) noteFailures(models map[string]wire.ModelStatus, now time.Time) {
	if r.failed == nil {
		r.failed = map[download]time.Time{}
	}
	maps.DeleteFunc(r.failed, func(_ download, at time.Time) bool { return now.Sub(at) >= avoidFailed })
	for name, m := range models {
		for _, f := range m.FailedRequests {
			isBlameless := m.MirrorState == "Failed" || f.Reason == stuck.ImageDamaged || f.Reason == stuck.Unreachable ||
				f.Reason == stuck.NotSigned
			if draft.Is(m.Reference) { // the node may well get the image
				isBlameless = f.Reason != stuck.NoRoom && f.Reason != stuck.DiskFails
			}
			if d := (download{name, f.Node}); r.current[d] && !isBlameless {
				r.failed[d] = now
			}
		}
	}
}
