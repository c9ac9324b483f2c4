package byname

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// warn passes the warnings of the packing on to the Pods that are not Ready.
func (p *planner) warn(requests []*request) {
	told := map[*corev1.Pod]bool{}
	messages := map[[2]string][]string{} // replicas have the same ones
	for _, r := range requests {
		if md := p.models[r.ClaimName()]; md == nil || len(md.Status.Warnings) == 0 {
			continue
		}
		for _, pod := range r.pods {
			if told[pod] || kube.PodIs(pod, corev1.PodReady) {
				continue
			}
			key := [2]string{pod.Annotations[modeluse.Annotation] + " " + pod.Annotations[modeluse.AddedAnnotation], pod.Annotations[modeluse.WeightsAnnotation]}
			if _, known := messages[key]; !known {
				messages[key] = p.warningsFor(pod)
			}
			for _, message := range messages[key] {
				p.notes = append(p.notes, note{pod: pod, reason: reasonWarning, message: message})
			}
			told[pod] = true
		}
	}
}

// tellLeftOut says which files the Pods' models lack. A program that misses one only says "not found".
func (p *planner) tellLeftOut(requests []*request) {
	for _, r := range requests {
		md := p.models[r.ClaimName()]
		if md == nil || md.Status.LeftOut == "" {
			continue
		}
		message := r.Address() + ": " + md.Status.LeftOut
		for _, pod := range r.pods {
			if p.isNewOrStuck(pod) {
				p.notes = append(p.notes, note{pod: pod, reason: reasonLeftOut, message: message})
			}
		}
	}
}

// warningsFor returns the messages for a Pod with a valid annotation. The annotation in each of them has everything that
// the Pod's models lack, so that following one message is enough.
func (p *planner) warningsFor(pod *corev1.Pod) (messages []string) {
	packed, _ := modeluse.OfPod(pod.Annotations)
	written, _ := modeluse.Parse(pod.Annotations[modeluse.Annotation])
	written = append(written, packed[len(written):]...) // to follow advice about an added model, the user has to list it
	advice := make([][]modeluse.Advice, len(packed))
	corrected := written
	for i, m := range packed {
		if md := p.models[m.ClaimName()]; md != nil {
			advice[i] = openAdvice(md.Status.Warnings, written, i)
		}
		for _, a := range advice[i] {
			if a.Needed {
				corrected = apply(a, corrected, i)
			}
		}
	}
	for i, m := range packed {
		for _, a := range advice[i] {
			remedy := ""
			switch {
			case a.Needed:
				remedy = p.remedy("Change the annotation to", a, corrected)
			case a.Words != "":
				remedy = p.remedy("To save space, change the annotation to", a, apply(a, corrected, i))
			}
			what := m.Address() + ": " + a.Problem
			messages = append(messages, conditions.Truncate(what, conditions.MaxMessageBytes-len(remedy))+remedy)
		}
	}
	return messages
}

// openAdvice returns the warnings about the entry at index i, without those that the annotation has followed.
func openAdvice(warnings []string, models []modeluse.Model, i int) (open []modeluse.Advice) {
	for _, text := range warnings {
		a := modeluse.ReadWarning(text)
		switch after, err := a.Apply(models, i); {
		case err != nil: // the annotation cannot express it
			open = append(open, modeluse.Advice{Problem: text})
		case a.Words == "" || modeluse.Text(after) != modeluse.Text(models):
			open = append(open, a)
		}
	}
	return open
}

// apply ignores advice that exceeds a limit of the annotation together with other advice.
func apply(a modeluse.Advice, models []modeluse.Model, i int) []modeluse.Model {
	if after, err := a.Apply(models, i); err == nil {
		return after
	}
	return models
}

// remedy returns the end of a message. An Event has no room for a long annotation.
func (p *planner) remedy(advice string, a modeluse.Advice, models []modeluse.Model) (text string) {
	const longest = conditions.MaxMessageBytes * 3 / 4
	if i := slices.IndexFunc(models, func(m modeluse.Model) bool { return !p.allows(p.in.name, m) }); i >= 0 {
		// Users copy the end of the message, so the note comes here.
		text = fmt.Sprintf(". Shoal's chart value byName.models has to allow %s (%s)",
			models[i].Address(), problem.Helm.Who())
	}
	if whole := fmt.Sprintf("%s. %s: %s", text, advice, modeluse.Text(models)); len(whole) <= longest {
		return whole
	}
	return conditions.Truncate(text+". Add to its entry in the annotation: "+a.Words, longest)
}

// smallerChoice returns advice for a model that is too large.
func smallerChoice(warnings []string) string {
	for _, text := range warnings {
		if a := modeluse.ReadWarning(text); a.Words != "" && !a.Needed {
			return "To pack less, add to its entry in the annotation: " + a.Words
		}
	}
	return "The options include and exclude choose fewer files"
}
