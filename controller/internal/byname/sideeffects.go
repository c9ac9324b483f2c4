package byname

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// repeatAdmission turns the warnings of each Pod's admission into Events.
func (p *planner) repeatAdmission() {
	for i := range p.in.pods {
		pod := &p.in.pods[i]
		for _, text := range modeluse.RecordedWarnings(pod) {
			p.tell(pod, text)
		}
	}
}

// tell warns a Pod once, and again as long as it is not Ready.
func (p *planner) tell(pod *corev1.Pod, message string) {
	if p.isNewOrStuck(pod) {
		p.notes = append(p.notes, note{pod: pod, reason: reasonWarning, message: message})
	}
}

func (p *planner) isNewOrStuck(pod *corev1.Pod) bool {
	isNew := p.now.Sub(pod.CreationTimestamp.Time) < repeatAfter
	isStuck := !kube.PodIs(pod, corev1.PodReady) && pod.DeletionTimestamp.IsZero()
	return isNew || isStuck
}

func isInGroup(pod *corev1.Pod) bool {
	group, _ := podview.Group(pod)
	return group != ""
}

// checkGroups warns if only some Pods of a group have the annotation. The others may never name the
// model: vLLM's leader sends them its own path.
func (p *planner) checkGroups() {
	with, without := map[string][]*corev1.Pod{}, map[string][]*corev1.Pod{}
	for i := range p.in.pods {
		pod := &p.in.pods[i]
		switch group, needsModel := podview.Group(pod); {
		case group == "" || !pod.DeletionTimestamp.IsZero():
		case pod.Annotations[modeluse.Annotation] != "":
			with[group] = append(with[group], pod)
		case needsModel:
			without[group] = append(without[group], pod)
		}
	}
	for group, lacking := range without {
		if len(with[group]) == 0 {
			continue
		}
		message := func(pod *corev1.Pod) string {
			return fmt.Sprintf("in %s, the Pod %s has the annotation %s, but %s does not. "+
				"It may fail to load the model, or download another commit: annotate its template too",
				group, with[group][0].Name, modeluse.Annotation, pod.Name)
		}
		for _, pod := range lacking {
			p.tell(pod, message(pod))
		}
		for _, pod := range with[group] {
			p.tell(pod, message(lacking[0]))
		}
	}
}
