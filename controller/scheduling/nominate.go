package scheduling

import (
	"cmp"
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/internal/devices"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/internal/kube"
)

// If more than 100 nodes fit a Pod, the scheduler scores only a sample of them, and no weight helps a node outside of it.
// But it first tries the node in status.nominatedNodeName. So in the strong mode:
//
//  1. The webhook gives a new Pod a scheduling gate.
//  2. The nominator names the best of the Pod's preferred nodes that has room, if any, and removes the gate.
//  3. If the scheduler finds no node at all, the nominator takes the name back. Cluster Autoscaler adds no node for a Pod
//     that has one.
//
// The scheduler still checks all rules of the Pod. If the node fails them, it goes on as without a nomination.

const (
	// gate is the name of the scheduling gate. It is also a label of the Pods that have got it.
	gate = "shoal.dev/nominate"
	// nominatedAnnotation has the node that Shoal has nominated. The scheduler nominates nodes, too, when it preempts Pods.
	nominatedAnnotation = "shoal.dev/nominated-node"
)

// canBeNominated reports whether a new Pod has no wishes that a nomination would override. The scheduler scores no nodes
// for a nominated Pod. Pods with gates of others are in a queue, and a node would be held for them all that time.
func canBeNominated(pod *corev1.Pod) bool {
	s := &pod.Spec
	return s.NodeName == "" && len(s.SchedulingGates) == 0 && s.SchedulerName == corev1.DefaultSchedulerName &&
		!slices.ContainsFunc(preferences(pod), isOwn)
}

func addGate(pod *corev1.Pod) {
	pod.Spec.SchedulingGates = append(pod.Spec.SchedulingGates, corev1.PodSchedulingGate{Name: gate})
	metav1.SetMetaDataLabel(&pod.ObjectMeta, gate, "true")
}

func isShoalsGate(g corev1.PodSchedulingGate) bool { return g.Name == gate }

// nominator does steps 2 and 3. It needs neither tracker nor models: each Pod lists its preferred nodes.
type nominator struct {
	client  client.Client
	pods    podview.Lister // those with the label gate and without a node
	devices *devices.Cluster
	// recent has the nodes of the Pods that were nominated, while the cache does not show that yet.
	recent map[types.UID]string
}

func addNominator(mgr ctrl.Manager) error {
	isGated := liveWith(gate, "true")
	pods, err := podview.New(mgr, "gated", func(p *corev1.Pod) bool { return isGated(p) && p.Spec.NodeName == "" })
	cluster, errDevices := devices.NewCluster(mgr.GetClient(), mgr.GetRESTMapper())
	if err := errors.Join(err, errDevices, indexRoom(mgr, "nomination")); err != nil {
		return err
	}
	return ctrl.NewControllerManagedBy(mgr).Named("nomination").
		WatchesRawSource(pods.Changes(enqueueAll())).
		Complete(&nominator{client: mgr.GetClient(), pods: pods, devices: cluster})
}

// Reconcile implements reconcile.Reconciler. It handles all Pods, whatever the request is.
func (n *nominator) Reconcile(ctx context.Context, _ ctrl.Request) (ctrl.Result, error) {
	var pods corev1.PodList
	if err := n.pods.List(ctx, &pods, client.UnsafeDisableDeepCopy); err != nil {
		return ctrl.Result{}, err
	}
	slices.SortFunc(pods.Items, func(a, b corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	free, inventory := n.countNominated(pods.Items), n.devices.Inventory()
	var failed error
	for i := range pods.Items {
		var err error
		switch pod := &pods.Items[i]; {
		case !isUnscheduled(pod):
		case slices.ContainsFunc(pod.Spec.SchedulingGates, isShoalsGate):
			err = n.nominate(ctx, pod.DeepCopy(), free, inventory)
		case pod.Annotations[nominatedAnnotation] != "" && kube.IsUnschedulable(pod):
			err = n.withdraw(ctx, pod.DeepCopy())
		}
		if !apierrors.IsConflict(err) { // the newer Pod causes another call
			failed = errors.Join(failed, client.IgnoreNotFound(err))
		}
	}
	return ctrl.Result{}, failed
}

// countNominated adds up the Pods that are on their way to a node. It also updates n.recent.
func (n *nominator) countNominated(steered []corev1.Pod) *room {
	free, recent := newRoom(n.client, "nomination"), map[types.UID]string{}
	for i := range steered {
		pod := &steered[i]
		node := pod.Status.NominatedNodeName
		if slices.ContainsFunc(pod.Spec.SchedulingGates, isShoalsGate) {
			node = cmp.Or(node, n.recent[pod.UID])
			recent[pod.UID] = node
		}
		if node != "" {
			free.counted[pod.UID] = true // it may get its node during this pass
			free.used.add(node, requestsOf(pod))
		}
	}
	n.recent = recent
	return free
}

// nominate nominates a node for a Pod unless that was done, and removes the gate. The gate goes even if the nomination
// fails.
func (n *nominator) nominate(ctx context.Context, pod *corev1.Pod, free *room, inventory *devices.Inventory) (failed error) {
	if n.recent[pod.UID] == "" {
		nodes, errNodes := free.preferredBy(ctx, pod)
		wants := needsOf(pod)
		wants.devices, failed = inventory.RequestOf(ctx, pod)
		failed = errors.Join(errNodes, failed)
		if node := free.used.bestNode(ctx, wants, nodes, preferenceOf(pod)); node != nil && failed == nil {
			failed = n.setNominated(ctx, pod, node.Name)
			if failed == nil {
				n.recent[pod.UID], free.counted[pod.UID] = node.Name, true
				free.used.add(node.Name, wants.requests)
				wants.devices.Take(ctx, node)
			}
		}
	}
	before := pod.DeepCopy()
	pod.Spec.SchedulingGates = slices.DeleteFunc(pod.Spec.SchedulingGates, isShoalsGate)
	if node := n.recent[pod.UID]; node != "" {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, nominatedAnnotation, node)
	}
	if err := n.client.Patch(ctx, pod, client.MergeFromWithOptions(before, client.MergeFromWithOptimisticLock{})); err != nil {
		return err
	}
	return failed
}

// setNominated changes status.nominatedNodeName, unless the Pod has changed since it was read.
func (n *nominator) setNominated(ctx context.Context, pod *corev1.Pod, node string) error {
	before := pod.DeepCopy()
	pod.Status.NominatedNodeName = node
	err := n.client.Status().Patch(ctx, pod, client.MergeFromWithOptions(before, client.MergeFromWithOptimisticLock{}))
	if err != nil {
		*pod = *before
	}
	return err
}

// withdraw takes Shoal's nomination back, once.
func (n *nominator) withdraw(ctx context.Context, pod *corev1.Pod) error {
	if pod.Status.NominatedNodeName == pod.Annotations[nominatedAnnotation] {
		if err := n.setNominated(ctx, pod, ""); err != nil {
			return err
		}
	}
	before := pod.DeepCopy()
	delete(pod.Annotations, nominatedAnnotation)
	return n.client.Patch(ctx, pod, client.MergeFrom(before))
}

// preferenceOf returns a function that adds up the weights of Shoal's preferences for a node.
func preferenceOf(pod *corev1.Pod) func(*corev1.Node) int {
	weights := weightsOf(pod)
	return func(n *corev1.Node) int { return weights[n.Labels[nodeLabel]] }
}

func weightsOf(pod *corev1.Pod) (byHost map[string]int) {
	weights := map[string]int{}
	for _, term := range preferences(pod) {
		if !isOwn(term) {
			for _, host := range term.Preference.MatchExpressions[0].Values {
				weights[host] += int(term.Weight)
			}
		}
	}
	return weights
}
