package clusters

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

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
	// HomeAnnotation of a ModelReplica is the UID of the namespace kube-system in the cluster of its ModelDistribution.
	HomeAnnotation = "shoal.dev/hub-cluster"
	// fieldOwner is the field manager of the hub, for server-side apply.
	fieldOwner = client.FieldOwner("shoal-hub")
)

// writer changes the ModelReplicas and pull Secrets of a hub in one cluster. The hub uses it over a direct connection,
// and the cluster's relay uses it for what comes through an engine.
type writer struct {
	client    client.Client // without a cache
	id        string        // of the hub
	namespace string        // of Shoal in the cluster
	// These are for messages: the name of the cluster, its API server, and where the credentials come from.
	cluster, host, source string
	takeover              takeover
}

func (w *writer) applyReplica(ctx context.Context, replica *shoalv1alpha1.ModelReplica) error {
	// The hub's default ID is that of its cluster. What it wrote before it got another ID stays its own.
	existing, err := w.readOwnReplica(ctx, replica.Name, replica.Annotations[HomeAnnotation])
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

func (w *writer) removeReplica(ctx context.Context, replica string) error {
	existing, err := w.readOwnReplica(ctx, replica)
	isOfOthers := ReasonOf(err) == Foreign
	isGone := err == nil && existing.UID == ""
	if isOfOthers || isGone {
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

func (w *writer) announceSuccessor(ctx context.Context, deleted *shoalv1alpha1.ModelReplica) error {
	return w.annotate(ctx, deleted, map[string]*string{shoalv1alpha1.SuccessorAnnotation: new("true")})
}

// annotate sets annotations of a ModelReplica, and removes those that are nil. The UID in the patch keeps it from
// changing a later ModelReplica with the same name.
func (w *writer) annotate(ctx context.Context, r *shoalv1alpha1.ModelReplica, annotations map[string]*string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": r.UID, "annotations": annotations}})
	if err != nil {
		return err
	}
	if err := w.client.Patch(ctx, r.DeepCopy(), client.RawPatch(types.MergePatchType, patch)); client.IgnoreNotFound(err) != nil {
		return w.requestError("annotate ModelReplica "+r.Name, err)
	}
	return nil
}

// readOwnReplica reads a ModelReplica that this hub is about to write. If there is none, the result is empty. If it
// belongs to somebody else, the error has the reason Foreign. If two hubs create the same ModelReplica at the same
// moment, both succeed and the second one owns it: the API offers no way to prevent that.
func (w *writer) readOwnReplica(ctx context.Context, name string, earlierIDs ...string) (*shoalv1alpha1.ModelReplica, error) {
	var r shoalv1alpha1.ModelReplica
	err := w.client.Get(ctx, client.ObjectKey{Name: name}, &r)
	if apierrors.IsNotFound(err) {
		return &shoalv1alpha1.ModelReplica{}, nil
	}
	if err != nil {
		return nil, w.requestError("read ModelReplica "+name, err)
	}
	switch owner := r.Labels[HubLabel]; {
	case owner == w.id:
		return &r, nil
	case owner == "":
		return nil, newError(w.cluster, Foreign, "ModelReplica %s exists and was not made by a hub: delete it, or give it to this hub with the label %s=%s", name, HubLabel, w.id)
	case slices.Contains(earlierIDs, owner):
		return &r, nil
	default:
		return nil, newError(w.cluster, Foreign, "ModelReplica %s belongs to the hub %s: %s", name, owner, w.takeover.advice(owner))
	}
}
