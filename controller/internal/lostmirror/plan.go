package lostmirror

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube"
)

const (
	// stuckAfter is how long a mirror may be without a node before its volume counts as the cause. A mirror has a high
	// priority, so the scheduler makes room for it within the 30 s that other Pods get to end.
	stuckAfter = 45 * time.Second
	// createdTogether is the longest time between the creation of a claim and that of its first Pod.
	createdTogether = 10 * time.Second
)

// provisionerAnnotation is on each claim for which Kubernetes has asked a provisioner to create a volume.
const provisionerAnnotation = "volume.kubernetes.io/storage-provisioner"

// mirror has the objects of one mirror. Those that do not exist are nil.
type mirror struct {
	pod   *corev1.Pod
	node  *corev1.Node
	claim *corev1.PersistentVolumeClaim
}

// replacement says why a mirror's Pod has to be deleted. The zero value means that it stays.
type replacement struct {
	why         string
	deleteClaim bool
}

// plan decides whether a mirror is replaced.
func plan(m mirror, now time.Time) replacement {
	if m.pod.Spec.NodeName == "" {
		return planUnscheduled(m, now)
	}
	// Kubernetes decides when a node is lost: it follows the Pod's tolerations, and evicts nothing if all nodes seem lost.
	nodeIsDeleted := m.node == nil
	evictedFromSilentNode := m.pod.DeletionTimestamp != nil && !kube.NodeIsReady(m.node)
	if !nodeIsDeleted && !evictedFromSilentNode {
		return replacement{}
	}
	todo := replacement{why: "its node " + m.pod.Spec.NodeName + " is lost", deleteClaim: isReplaceable(m.claim)}
	if m.claim != nil && !todo.deleteClaim {
		todo.why += ". Its claim " + m.claim.Name + " stays, because no provisioner has made the volume: " +
			"if other nodes cannot use that volume, create another one and delete the claim"
	}
	return todo
}

// planUnscheduled is plan for a Pod without a node.
func planUnscheduled(m mirror, now time.Time) replacement {
	if claimName(m.pod) == "" {
		return replacement{}
	}
	if m.claim == nil { // before Kubernetes 1.27, a StatefulSet creates a claim only together with a Pod
		return replacement{why: "its claim is gone"}
	}
	created := m.pod.CreationTimestamp.Time
	// If the volume was made for this Pod, another one would not help, and each attempt would create one more.
	claimIsOfEarlierPod := created.Sub(m.claim.CreationTimestamp.Time) > createdTogether
	isStuck := kube.IsUnschedulable(m.pod) && now.Sub(created) > stuckAfter
	if isStuck && claimIsOfEarlierPod && isReplaceable(m.claim) {
		// The volume may be on a node, or in a zone, that was removed while no controller ran.
		return replacement{why: "no node can run it with its volume", deleteClaim: true}
	}
	return replacement{}
}

// claimName returns the claim that the StatefulSet has created for a Pod, or "" if there is none.
func claimName(pod *corev1.Pod) string {
	for _, v := range pod.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil && c.ClaimName == v.Name+"-"+pod.Name {
			return c.ClaimName
		}
	}
	return ""
}

// isReplaceable reports whether a new claim would get a volume. A volume that a person has created is not bound again
// after its claim was deleted, so the mirror would stay away even if its node came back.
func isReplaceable(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.Annotations[provisionerAnnotation] != ""
}
