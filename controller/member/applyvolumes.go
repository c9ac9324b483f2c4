package member

import (
	"context"
	"errors"
	"fmt"
	"path"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// applyVolumePlan creates, changes and deletes volumes. Problems that a person has to correct are added to
// plan.problems. The error means that the API server did not answer as expected.
func (m *reconciler) applyVolumePlan(ctx context.Context, r *shoalv1alpha1.ModelReplica, plan *volumePlan) error {
	var failed error
	for _, o := range plan.create {
		if err := controllerutil.SetControllerReference(r, o, m.client.Scheme()); err != nil {
			return err
		}
		problem, err := m.createVolume(ctx, r, o)
		if problem != "" {
			plan.problems = append(plan.problems, problem)
		}
		failed = errors.Join(failed, err)
	}
	for pv, uid := range plan.rebind {
		patch := fmt.Sprintf(`{"metadata":{"resourceVersion":%q},"spec":{"claimRef":{"uid":%q,"resourceVersion":null}}}`, pv.ResourceVersion, uid)
		failed = errors.Join(failed, m.retryConflict(client.IgnoreNotFound(m.client.Patch(ctx, pv.DeepCopy(), client.RawPatch(types.MergePatchType, []byte(patch))))))
	}
	m.remind(ctx, plan.remind)
	return errors.Join(failed, m.applyHandover(ctx, r, plan), m.deleteVolumes(ctx, plan.delete))
}

const remindedAnnotation = "shoal.dev/reminded"

// remind changes PVCs, so that Kubernetes binds them now. If its controller sees a PVC before the PV,
// it looks again only after up to 15 s (pv_controller.go, syncUnboundClaim).
func (m *reconciler) remind(ctx context.Context, claims []*corev1.PersistentVolumeClaim) {
	patch := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"true"}}}`, remindedAnnotation))
	for _, claim := range claims {
		_ = m.client.Patch(ctx, claim.DeepCopy(), patch) // after an error, the claim is only bound later
	}
}

func (m *reconciler) deleteVolumes(ctx context.Context, all []client.Object) (failed error) {
	for _, o := range all {
		uid := o.GetUID()
		failed = errors.Join(failed, m.retryConflict(client.IgnoreNotFound(m.client.Delete(ctx, o, client.Preconditions{UID: &uid}))))
	}
	return failed
}

// createVolume creates a PV, a PVC or an object of Fluid. problem is a message about what a person has to correct.
func (m *reconciler) createVolume(ctx context.Context, r *shoalv1alpha1.ModelReplica, o client.Object) (problem string, err error) {
	err = m.client.Create(ctx, o)
	switch {
	case err == nil:
		return "", nil
	case apierrors.IsAlreadyExists(err):
		return m.checkOwner(ctx, r, o)
	case isRefusal(err):
		return fmt.Sprintf("the cluster refuses the %s: %s", kindAndName(o), describeRefusal(err)), nil
	case apierrors.IsNotFound(err): // the namespace was just deleted, which causes another reconciliation
		return "", nil
	}
	return "", err
}

func kindOf(o client.Object) schema.GroupVersionKind {
	switch o.(type) {
	case *corev1.PersistentVolume:
		return corev1.SchemeGroupVersion.WithKind("PersistentVolume")
	case *corev1.PersistentVolumeClaim:
		return corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim")
	}
	return o.GetObjectKind().GroupVersionKind()
}

func kindAndName(o client.Object) string {
	return kindOf(o).Kind + " " + path.Join(o.GetNamespace(), o.GetName())
}

// checkOwner returns a problem if the existing object with the name of o does not belong to r.
func (m *reconciler) checkOwner(ctx context.Context, r *shoalv1alpha1.ModelReplica, o client.Object) (problem string, err error) {
	var existing client.Object = &metav1.PartialObjectMetadata{}
	if _, isClaim := o.(*corev1.PersistentVolumeClaim); isClaim {
		existing = &corev1.PersistentVolumeClaim{} // handedOverTo reads its spec
	}
	existing.GetObjectKind().SetGroupVersionKind(kindOf(o))
	// Not from the cache, which contains only objects with Shoal's label.
	if err := m.apiServer.Get(ctx, client.ObjectKeyFromObject(o), existing); err != nil {
		return "", client.IgnoreNotFound(err)
	}
	if !metav1.IsControlledBy(existing, r) && handedOverTo(existing) != r.Name {
		return fmt.Sprintf("there is already a %s that does not belong to this model: delete it, or give the ModelDistribution another name", kindAndName(o)), nil
	}
	return "", nil
}
