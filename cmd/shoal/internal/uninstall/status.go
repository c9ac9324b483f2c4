package uninstall

import (
	"context"
	"encoding/json"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube"
)

const uninstalledMessage = "Shoal is uninstalled: install it again with helm install, or delete this object"

// objectKind says what happens to the objects of a kind. What their status says about registries stays true.
type objectKind struct {
	plural, finalizer string
	// conditions become false.
	conditions []string
	// fields returns the other changes of a status, as a merge patch.
	fields func(old status) map[string]any
}

// status has the fields that are changed in place.
type status struct {
	Conditions []metav1.Condition       `json:"conditions"`
	Clusters   []v1alpha1.ClusterStatus `json:"clusters"`
}

func distributions() objectKind {
	return objectKind{
		plural: "ModelDistributions", finalizer: kube.HubFinalizer,
		conditions: []string{v1alpha1.ConditionPreloaded, v1alpha1.ConditionReady, v1alpha1.ConditionHealthy},
		fields: func(old status) map[string]any {
			for i, c := range old.Clusters { // the next hub needs to know where ModelReplicas are
				old.Clusters[i] = v1alpha1.ClusterStatus{Name: c.Name, Replica: c.Replica, Reference: c.Reference, Message: uninstalledMessage}
			}
			return map[string]any{
				"phase": v1alpha1.PhasePending, "clusters": old.Clusters,
				"summary": map[string]any{"clusters": nil, "preloaded": nil, "inMemory": nil},
			}
		},
	}
}

func replicas() objectKind {
	return objectKind{
		plural: "ModelReplicas", finalizer: kube.MemberFinalizer,
		conditions: []string{
			shoalv1alpha1.ConditionVolumesReady, shoalv1alpha1.ConditionImageReadable, shoalv1alpha1.ConditionPreloaded,
			shoalv1alpha1.ConditionReady, shoalv1alpha1.ConditionHealthy,
		},
		fields: func(status) map[string]any { return map[string]any{"nodes": nil, "inMemory": nil} },
	}
}

// markUninstalled removes from the status of o what only holds while Shoal runs.
func markUninstalled(ctx context.Context, objects dynamic.ResourceInterface, o *unstructured.Unstructured, k objectKind) error {
	var old status
	if stored, ok := o.Object["status"].(map[string]any); ok {
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(stored, &old); err != nil {
			return err
		}
	}
	for _, kind := range k.conditions {
		apimeta.SetStatusCondition(&old.Conditions, metav1.Condition{
			Type: kind, Status: metav1.ConditionFalse, Reason: conditions.ReasonUninstalled, Message: uninstalledMessage,
			ObservedGeneration: o.GetGeneration(),
		})
	}
	apimeta.RemoveStatusCondition(&old.Conditions, v1alpha1.ConditionReconciling)
	apimeta.SetStatusCondition(&old.Conditions, metav1.Condition{
		Type: v1alpha1.ConditionStalled, Status: metav1.ConditionTrue, Reason: conditions.ReasonUninstalled, Message: uninstalledMessage,
		ObservedGeneration: o.GetGeneration(),
	})
	fields := k.fields(old)
	fields["conditions"] = old.Conditions
	patch, err := json.Marshal(map[string]any{"status": fields})
	if err != nil {
		return err
	}
	_, err = objects.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	return client.IgnoreNotFound(err)
}
