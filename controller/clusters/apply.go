package clusters

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

const (
	// HubLabel marks the objects that a hub owns in clusters. Its value is the ID of the hub.
	HubLabel = "shoal.dev/hub"
	// fieldOwner is the field manager of the hub, for server-side apply.
	fieldOwner = client.FieldOwner("shoal-hub")
)

// ApplyReplica creates or changes a ModelReplica in a cluster, so that it has the spec, labels and annotations of replica. If
// it has them already, nothing changes. A pull Secret that it stops using is noted for RemoveObsoleteSecrets.
//
// The error is an *Error if the cluster cannot be used, rejects the change, or lacks Shoal, or if the ModelReplica
// belongs to another hub (Foreign).
func (i *Inventory) ApplyReplica(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica) error {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	existing, err := w.readOwnReplica(ctx, replica.Name)
	if err != nil {
		return err
	}
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(replica)
	if err != nil {
		return fmt.Errorf("ModelReplica %s: %w", replica.Name, err)
	}
	o := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": shoalv1alpha1.GroupVersion().String(), "kind": "ModelReplica", "spec": content["spec"],
	}}
	o.SetName(replica.Name)
	o.SetAnnotations(withObsoleteSecrets(replica, existing))
	o.SetUID(existing.UID) // so that the API server rejects the change if the object was replaced since it was read
	labels := map[string]string{}
	maps.Copy(labels, replica.Labels)
	labels[HubLabel] = w.id
	o.SetLabels(labels)
	if err := w.client.Apply(ctx, client.ApplyConfigurationFromUnstructured(o), fieldOwner, client.ForceOwnership); err != nil {
		return w.requestError("apply ModelReplica "+replica.Name, err)
	}
	return nil
}

// RemoveReplica deletes a ModelReplica of this hub from a cluster. It does nothing if there is none. It returns when
// the API server has accepted the request. Replica may still return the ModelReplica until the deletion is complete.
// Errors are like those of ApplyReplica.
func (i *Inventory) RemoveReplica(ctx context.Context, cluster, replica string) error {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	existing, err := w.readOwnReplica(ctx, replica)
	if ReasonOf(err) == Foreign || err == nil && existing.UID == "" {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range append(ObsoleteSecrets(existing), existing.Spec.PullSecret) {
		named := existing.DeepCopy()
		named.Spec.PullSecret = name
		if err := w.removeFirstLogin(ctx, named); err != nil { // all other Secrets go with their owner
			return err
		}
	}
	err = w.client.Delete(ctx, existing, client.Preconditions{UID: &existing.UID}, client.PropagationPolicy(metav1.DeletePropagationBackground))
	if err != nil && !apierrors.IsNotFound(err) {
		return w.requestError("delete ModelReplica "+replica, err)
	}
	return nil
}

// AnnounceSuccessor tells a cluster that the hub waits to create a ModelReplica with the name of a deleted one, which
// must have been read from the cluster. Errors are like those of ApplyReplica.
func (i *Inventory) AnnounceSuccessor(ctx context.Context, cluster string, deleted *shoalv1alpha1.ModelReplica) error {
	return i.annotate(ctx, cluster, deleted, shoalv1alpha1.SuccessorAnnotation, new("true"))
}

// annotate sets an annotation of a ModelReplica, or removes it if value is nil. The UID in the patch keeps it from
// changing a later ModelReplica with the same name.
func (i *Inventory) annotate(ctx context.Context, cluster string, r *shoalv1alpha1.ModelReplica, key string, value *string) error {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": r.UID, "annotations": map[string]*string{key: value}}})
	if err != nil {
		return err
	}
	if err := w.client.Patch(ctx, r.DeepCopy(), client.RawPatch(types.MergePatchType, patch)); client.IgnoreNotFound(err) != nil {
		return w.requestError("annotate ModelReplica "+r.Name, err)
	}
	return nil
}

// ReplicaNames returns the names of this hub's ModelReplicas in a cluster. It sends no request. The error is an *Error
// if the cluster cannot be used.
func (i *Inventory) ReplicaNames(ctx context.Context, cluster string) ([]string, error) {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return nil, err
	}
	var list shoalv1alpha1.ModelReplicaList
	if err := w.cache.List(ctx, &list, client.UnsafeDisableDeepCopy); err != nil {
		return nil, err
	}
	names := make([]string, len(list.Items))
	for k := range list.Items {
		names[k] = list.Items[k].Name
	}
	return names, nil
}

// Replica returns a ModelReplica of this hub as the cluster last reported it. The caller may modify it. The error
// satisfies apierrors.IsNotFound if there is none, and is an *Error if the cluster cannot be used.
func (i *Inventory) Replica(ctx context.Context, cluster, name string) (*shoalv1alpha1.ModelReplica, error) {
	w, err := i.usableCluster(cluster)
	if err != nil {
		return nil, err
	}
	var r shoalv1alpha1.ModelReplica
	if err := w.cache.Get(ctx, client.ObjectKey{Name: name}, &r); err != nil {
		return nil, err
	}
	return &r, nil
}

// readOwnReplica reads a ModelReplica that this hub is about to write. If there is none, the result is empty. If it
// belongs to somebody else, the error has the reason Foreign. If two hubs create the same ModelReplica at the same
// moment, both succeed and the second one owns it: the API offers no way to prevent that.
func (w *watchedCluster) readOwnReplica(ctx context.Context, name string) (*shoalv1alpha1.ModelReplica, error) {
	var r shoalv1alpha1.ModelReplica
	err := w.client.Get(ctx, client.ObjectKey{Name: name}, &r)
	if apierrors.IsNotFound(err) {
		return &shoalv1alpha1.ModelReplica{}, nil
	}
	if err != nil {
		return nil, w.requestError("read ModelReplica "+name, err)
	}
	switch owner := r.Labels[HubLabel]; owner {
	case w.id:
		return &r, nil
	case "":
		return nil, newError(w.Name, Foreign, "ModelReplica %s exists and was not made by a hub: delete it, or give it to this hub with the label %s=%s", name, HubLabel, w.id)
	default:
		return nil, newError(w.Name, Foreign, "ModelReplica %s belongs to the hub %s: delete it there, or give the ModelDistribution another name or namespace", name, owner)
	}
}
