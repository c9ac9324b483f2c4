package modeluse

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// WarningsAnnotation has a line for each warning of a Pod's admission. Only the Pod's creator gets
// the warnings, and that is mostly another controller. Admission cannot record Events: the Pod has
// no UID yet, and may never exist.
const WarningsAnnotation = "shoal.dev/warnings"

const maxWarnings = 16

// RecordWarnings writes the warnings into an annotated Pod. It replaces those of a copied Pod.
func RecordWarnings(pod *corev1.Pod, warnings []string) {
	var lines []string
	for _, text := range warnings {
		line := fmt.Sprintf("%.1000s", strings.Join(strings.Fields(text), " "))
		if len(lines) < maxWarnings && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	delete(pod.Annotations, WarningsAnnotation)
	if len(lines) > 0 {
		pod.Annotations[WarningsAnnotation] = strings.Join(lines, "\n")
	}
}

// RecordedWarnings returns what RecordWarnings has written.
func RecordedWarnings(pod *corev1.Pod) []string {
	lines := strings.FieldsFunc(pod.Annotations[WarningsAnnotation], func(r rune) bool { return r == '\n' })
	return lines[:min(len(lines), maxWarnings)]
}
