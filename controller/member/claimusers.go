package member

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
)

// pvcProtection is the finalizer with which Kubernetes keeps a deleted PVC while Pods on nodes name it.
const pvcProtection = "kubernetes.io/pvc-protection"

// claimIndex finds Pods by the results of claimsOf.
const claimIndex = "claims"

func claimsOf(p *corev1.Pod) (names []string) {
	for _, v := range p.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil {
			names = append(names, c.ClaimName)
		}
	}
	return names
}

// claimUsers returns the Pods that name a PVC, sorted. The caller must not modify them.
func claimUsers(ctx context.Context, cache client.Reader, namespace, claim string) ([]corev1.Pod, error) {
	return listPods(ctx, cache, client.InNamespace(namespace), client.MatchingFields{claimIndex: claim})
}

// HasWaitingPod reports whether a Pod of this cluster waits for a claim of md. cache is that of a manager with a member.
func HasWaitingPod(ctx context.Context, cache client.Reader, md *v1alpha1.ModelDistribution) bool {
	if md.Spec.Targets.Clusters == nil {
		return false
	}
	waitsIn := func(namespace v1alpha1.NamespaceName) bool {
		pods, _ := claimUsers(ctx, cache, string(namespace), md.Name) // the cache fails only before its start
		return slices.ContainsFunc(pods, func(p corev1.Pod) bool { return p.Status.Phase == corev1.PodPending })
	}
	return waitsIn(v1alpha1.NamespaceName(md.Namespace)) || slices.ContainsFunc(md.Spec.Targets.Clusters.Namespaces, waitsIn)
}

// updateUsers sets v.users for the deleted PVCs, or for all PVCs. It releases the deleted PVCs that only finished Pods
// hold.
func (m *reconciler) updateUsers(ctx context.Context, v volumes, all bool) error {
	for namespace, pvc := range v.pvcs {
		deleted := !pvc.DeletionTimestamp.IsZero()
		if !all && !deleted {
			continue
		}
		pods, err := claimUsers(ctx, m.client, namespace, pvc.Name)
		if err != nil {
			return err
		}
		var active, finished []string
		for _, p := range pods {
			waitsForNextClaim := deleted && p.Spec.NodeName == ""
			switch {
			case waitsForNextClaim:
				continue
			case podview.HasEnded(&p):
				finished = append(finished, p.Name)
			default:
				active = append(active, namespace+"/"+p.Name)
			}
		}
		v.users[namespace] = active
		onlyFinishedPodsHoldIt := deleted && len(active) == 0 && len(finished) > 0
		if !onlyFinishedPodsHoldIt {
			continue
		}
		isShared := !strings.HasPrefix(pvc.Spec.VolumeName, namespace+".") // see hidePods
		switch err := m.releaseClaim(ctx, pvc); {
		case isRefusal(err) && isShared:
			v.users[namespace] = []string{"finished Pods in " + namespace + " (its users have to delete them)"}
		case isRefusal(err):
			v.users[namespace] = []string{describeFinished(namespace, finished)}
		case err != nil:
			return err
		}
	}
	return nil
}

// releaseClaim lets a deleted PVC go. Kubernetes would keep it until its finished Pods are deleted, and no Pod could use
// its name meanwhile. Nothing needs it: finished Pods never run again, the kubelet unmounts without it, and no Pod
// starts with a deleted PVC.
func (m *reconciler) releaseClaim(ctx context.Context, pvc *corev1.PersistentVolumeClaim) error {
	released := pvc.DeepCopy()
	if !controllerutil.RemoveFinalizer(released, pvcProtection) {
		return nil
	}
	err := m.client.Patch(ctx, released, client.MergeFromWithOptions(pvc, client.MergeFromWithOptimisticLock{}))
	return m.retryConflict(client.IgnoreNotFound(err))
}

// describeFinished names the first finished Pods of a namespace, with the command that deletes them.
func describeFinished(namespace string, pods []string) string {
	const maxNamed = 5
	named := strings.Join(pods[:min(len(pods), maxNamed)], " ")
	return fmt.Sprintf("finished Pods in %[1]s (run kubectl delete pod --namespace %[1]s %[2]s)", namespace, named)
}
