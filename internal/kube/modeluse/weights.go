package modeluse

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The values of the option weights.
const (
	OneCopy   = "one"
	AllCopies = "all"
)

// WeightsAnnotation is a Pod's default for the option weights. Admission writes it. The claims of a Pod therefore
// follow from the Pod alone, whatever the operator's default is later.
const WeightsAnnotation = "shoal.dev/weights"

// RecordWeights writes the operator's default into a new Pod. A copy of an admitted Pod keeps what it had.
func RecordWeights(pod *corev1.Pod, weights string) {
	_, recorded := pod.Annotations[WeightsAnnotation]
	if weights == OneCopy && !recorded && !hasClaims(&pod.Spec) {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, WeightsAnnotation, OneCopy)
	}
}

// OfPod returns the models that the annotations of a Pod name.
func OfPod(annotations map[string]string) ([]Model, error) {
	models, err := Parse(annotations[Annotation])
	if len(models) > 0 {
		added, _ := parse(annotations[AddedAnnotation]) // admission has written it. A person's mistake there adds nothing
		models = append(models, added...)
	}
	for i := range models {
		m := &models[i]
		if m.Weights == "" && m.Kind != Image && annotations[WeightsAnnotation] == OneCopy {
			m.Weights = OneCopy
		}
	}
	return models, err
}
