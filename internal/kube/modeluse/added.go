package modeluse

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// AddedAnnotation has the models that admission has added to a Pod, in the syntax of Annotation. That one stays as its
// author wrote it, because GitOps tools would undo a change.
const AddedAnnotation = "shoal.dev/added"

// withoutWeights chooses the files of a repository from which an engine takes only a tokenizer or a configuration.
var withoutWeights = []string{"*.bin", "*.gguf", "*.h5", "*.index.json", "*.msgpack", "*.onnx*", "*.pt", "*.pth", "*.safetensors"}

// AddModels records the repositories that the options of a Pod's engines name, and that they would not find offline.
// Afterwards, OfPod returns them too. A copy of an admitted Pod keeps what it had.
func (a Admission) AddModels(pod *corev1.Pod) (notes []string) {
	if !hasClaims(&pod.Spec) {
		delete(pod.Annotations, AddedAnnotation)
	}
	models, err := OfPod(pod.Annotations)
	if err != nil || a.Allows == nil {
		return nil
	}
	for _, p := range programsOf(&pod.Spec, withVariables(models)) {
		if !p.goesOffline() {
			continue
		}
		for _, r := range p.engineRepositories() {
			m, isMissing := p.modelFor(r)
			if !isMissing || m.check() != nil || !a.Allows(m) || len(models) >= maxModels {
				continue
			}
			models, p.models = append(models, m), append(p.models, m)
			pod.Annotations[AddedAnnotation] = strings.TrimSpace(pod.Annotations[AddedAnnotation] + "\n" + m.String())
			p.warn("also gets %s, because its options name it. To choose its files or its Secret, list it", m.Address())
		}
		notes = append(notes, p.warnings...)
	}
	return notes
}

func hasClaims(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return IsClaimName(v.Name) })
}

// modelFor returns the entry for a repository, unless the container gets it already. It is read as the container's
// first model of the same hub is.
func (p *program) modelFor(r namedRepository) (_ Model, isMissing bool) {
	hub := HuggingFace
	if isTrue(p.values["VLLM_USE_MODELSCOPE"]) || isTrue(p.values["SGLANG_USE_MODELSCOPE"]) {
		hub = ModelScope
	}
	like := slices.IndexFunc(p.models, func(m Model) bool { return m.Kind == hub })
	if like < 0 { // the image may set these variables
		like = slices.IndexFunc(p.models, func(m Model) bool { return m.Kind.IsModelHub() })
	}
	if r.mayBeFolder || p.listsInAnyCase(r.name) || isUnknown(r.revision) {
		return Model{}, false
	}
	m := Model{
		Kind: p.models[like].Kind, Endpoint: p.models[like].Endpoint, Secret: p.models[like].Secret,
		Name: r.name, Quantization: strings.ToUpper(r.quantization), Containers: []string{p.Name},
	}
	if r.revision != defaultBranch[m.Kind] {
		m.Revision = r.revision
	}
	if !r.needsWeights {
		m.Exclude = withoutWeights
	}
	return m, true
}

// checkRevisions returns an error if an engine asks for a listed model at a revision that its cache does not have.
func (p *program) checkRevisions() error {
	for _, r := range p.engineRepositories() {
		for _, m := range p.models {
			wanted := Model{Kind: m.Kind, Name: r.name, Revision: r.revision}
			isIt := m.Kind.IsModelHub() && m.Name == r.name && !p.leavesNameToOther(m, p.models)
			if isIt && revisionRule.check(r.revision) == nil && !m.standsFor(wanted) {
				return fmt.Errorf("asks for the revision %s, but would get %s: write %s in the annotation, or remove that option",
					r.revision, m.Address(), wanted.Address())
			}
		}
	}
	return nil
}
