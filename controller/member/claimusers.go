package member

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

// pvcProtection is the finalizer with which Kubernetes keeps a deleted PVC while Pods on nodes name it.
const pvcProtection = "kubernetes.io/pvc-protection"

// claimUsers finds the Pods that use PVCs. It lists the Pods of each namespace at most once.
type claimUsers struct {
	apiServer client.Reader
	found     map[string]map[string][]claimPod // by namespace and PVC
}

// claimPod is a Pod that names a PVC.
type claimPod struct {
	name, node string
	finished   bool
}

// of returns the Pods that name a PVC.
func (u claimUsers) of(ctx context.Context, namespace, claim string) ([]claimPod, error) {
	if u.found[namespace] == nil {
		byClaim, err := u.list(ctx, namespace)
		if err != nil {
			return nil, fmt.Errorf("find the Pods that use the PVC %s/%s: %w", namespace, claim, err)
		}
		u.found[namespace] = byClaim
	}
	return u.found[namespace][claim], nil
}

func (u claimUsers) list(ctx context.Context, namespace string) (map[string][]claimPod, error) {
	byClaim := map[string][]claimPod{}
	for page := ""; ; {
		var pods corev1.PodList
		if err := u.apiServer.List(ctx, &pods, client.InNamespace(namespace), client.Limit(500), client.Continue(page)); err != nil {
			return nil, err
		}
		for i := range pods.Items {
			p := &pods.Items[i]
			finished := p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
			for _, v := range p.Spec.Volumes {
				if c := v.PersistentVolumeClaim; c != nil {
					byClaim[c.ClaimName] = append(byClaim[c.ClaimName], claimPod{p.Name, p.Spec.NodeName, finished})
				}
			}
		}
		if page = pods.Continue; page == "" {
			return byClaim, nil
		}
	}
}

// updateUsers sets v.users for the deleted PVCs, or for all PVCs. It releases the deleted PVCs that only finished Pods
// hold.
func (m *reconciler) updateUsers(ctx context.Context, v volumes, users claimUsers, all bool) error {
	for namespace, pvc := range v.pvcs {
		deleted := !pvc.DeletionTimestamp.IsZero()
		if !all && !deleted {
			continue
		}
		pods, err := users.of(ctx, namespace, pvc.Name)
		if err != nil {
			return err
		}
		var active, finished []string
		for _, p := range pods {
			switch {
			case deleted && p.node == "": // it waits for the next PVC of this name
			case p.finished:
				finished = append(finished, p.name)
			default:
				active = append(active, namespace+"/"+p.name)
			}
		}
		v.users[namespace] = active
		if !deleted || len(active) > 0 || len(finished) == 0 {
			continue
		}
		switch err := m.releaseClaim(ctx, pvc); {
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
