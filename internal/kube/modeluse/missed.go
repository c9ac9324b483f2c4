package modeluse

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// This file finds out why a Pod lacks the models of its annotation shoal.dev/use. The controller,
// shoal doctor and shoal explain share it, so that they name the same Pods. It changes nothing.

// What to tell people about a Pod that has Missed its admission.
const (
	MissedText   = "the Pod lacks the models of its annotation " + Annotation + ", because it missed admission"
	MissedAdvice = "Delete the Pod, and create it again unless its owner does. " +
		"Shoal's chart value byName.namespaces has to include its namespace (docs/by-name-limits.md)."
)

// Missed reports whether admission has not seen a Pod's annotation: it is malformed, or a model has no volume.
func Missed(pod *corev1.Pod) bool {
	models, err := OfPod(pod.Annotations)
	return err != nil || slices.ContainsFunc(models, func(m Model) bool { return !Mounts(pod, m.ClaimName()) })
}

// Mounts reports whether a Pod has a volume for a claim.
func Mounts(pod *corev1.Pod, claim string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
	})
}

// WaitsForRoom reports whether a model is larger than the room that it has got so far.
func WaitsForRoom(d *v1alpha1.ModelDistribution) bool {
	return d.Spec.MaxBytes != nil && d.Status.NeededBytes > *d.Spec.MaxBytes
}

// LimitMessages returns the message of the latest Event ModelOverLimit of each Pod. The Pod may have got room since.
// The namespace "" stands for all.
func LimitMessages(ctx context.Context, core typedcorev1.EventsGetter, namespace string) (map[types.UID]string, error) {
	list, err := core.Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=ModelOverLimit"})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list.Items, func(a, b corev1.Event) int { return a.EventTime.Compare(b.EventTime.Time) })
	messages := map[types.UID]string{}
	for _, e := range list.Items {
		messages[e.InvolvedObject.UID] = e.Message
	}
	return messages, nil
}
