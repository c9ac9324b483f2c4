package migrate

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

const templateAnnotations = "spec.template.metadata.annotations"

// noteAnnotation tells the user about an annotation that the workload has already.
func (m *migration) noteAnnotation() {
	switch models, err := modeluse.Parse(m.template.Annotations[modeluse.Annotation]); {
	case err != nil:
		m.note("%v", err)
	case len(models) > 0:
		m.note("this %s already has the annotation %s. Its models need no migration if the chart's value byName.namespaces "+
			"allows %s. If you move one to a claim, remove it from the annotation", m.kind, modeluse.Annotation, m.Object.Namespace)
	case m.meta.Annotations[modeluse.Annotation] != "":
		m.note("the annotation %s has no effect on the %s itself: move it to %s", modeluse.Annotation, m.kind, templateAnnotations)
	}
}

// proposeAnnotation notes the annotation that can take the place of the whole output, if there is one.
func (m *migration) proposeAnnotation() {
	needsObject := len(m.Object.Clusters)+len(m.Registries) > 0 || m.Object.Preload
	needsChange := m.Source+m.Volume != "" || slices.ContainsFunc(m.containers, func(c *container) bool { return c.isRemoved })
	if needsObject || needsChange || len(m.found) != 1 || m.template.Annotations[modeluse.Annotation] != "" {
		return
	}
	// Not ModelScope: it depends on a server's version whether HF_HUB_OFFLINE applies there.
	c, from := m.found[0].server, m.withOptions(m.found[0].from)
	if c == nil || from.kind != huggingFace || !c.loadsOnlyItsModel() || !c.hasKnownClient(from) || m.sharesVolume(c) {
		return
	}
	use := modeluse.Model{Kind: modeluse.HuggingFace, Name: from.name, Revision: from.revision, Endpoint: from.endpoint, Secret: from.secret}
	if len(m.containers) > 1 { // the others stay online
		use.Containers = []string{c.Name}
	}
	models, err := modeluse.Parse(use.String())
	if err != nil || len(models) != 1 {
		return
	}
	warnings, err := modeluse.Inject(m.template.Spec.DeepCopy(), models)
	if err != nil || m.mayFailWith(models) {
		return
	}
	needs := "byName.namespaces has to allow " + m.Object.Namespace
	if use.Endpoint != "" {
		needs += ", and byName.endpoints the endpoint"
	}
	if len(warnings) > 0 {
		needs += ". To keep the model's name in its metrics, vLLM then needs " + modeluse.ServedNameFlag
	}
	m.note("instead of applying this output, you can add one line to %s of the unchanged %s:\n    %s: %s\n"+
		"  A member of a hub needs byName.registry. The chart's value %s. See docs/by-name-fleet.md",
		templateAnnotations, m.kind, modeluse.Annotation, models[0], needs)
}

// mayFailWith reports whether admission would warn of something else than vLLM's missing name.
func (m *migration) mayFailWith(models []modeluse.Model) bool {
	spec := m.template.Spec.DeepCopy()
	for i := range spec.Containers {
		spec.Containers[i].Args = append(spec.Containers[i].Args, modeluse.ServedNameFlag+"=model")
	}
	warnings, err := modeluse.Inject(spec, models)
	return err != nil || len(warnings) > 0
}

// loadsNothing matches the options of vLLM and SGLang that neither need another repository nor move the cache.
// --trust-remote-code is not among them: a model's code can be in another repository.
var loadsNothing = regexp.MustCompile(`^--?(` +
	`model|model-path|revision|served-model-name|host|port|api-key|root-path|ssl-.*|(random-)?seed|task|runner|is-embedding|` +
	`(tensor|pipeline|data)-parallel-size|[tpde]p(-size)?|(kv-cache-)?dtype|quantization|enforce-eager|` +
	`max-.*|context-length|(block|page|chunked-prefill)-size|limit-mm-per-prompt|` +
	`gpu-memory-utilization|mem-fraction-static|swap-space|cpu-offload-gb|` +
	`chat-template|(tool-call|reasoning)-parser|(uvicorn-)?log-level|(disable|no-enable)-.*|` +
	`enable-(prefix-caching|chunked-prefill|auto-tool-choice|expert-parallel|metrics|log-requests)` +
	`)(=|$)`).MatchString

// loadsOnlyItsModel reports whether a server's container needs nothing else from a hub. The annotation takes it offline.
func (c *container) loadsOnlyItsModel() bool {
	mayLoad := func(w word) bool {
		return strings.HasPrefix(w.text, "-") && !loadsNothing(strings.ReplaceAll(w.text, "_", "-")) ||
			strings.Contains(credential.ReplaceAllString(w.text, ""), unknown)
	}
	programs := slices.DeleteFunc(slices.Clone(c.calls), func(o call) bool { return o.runs(onlyReads) })
	hasHook := c.Lifecycle != nil && c.Lifecycle.PostStart != nil
	return len(programs) == 1 && c.server.runs("vllm sglang python python3") && !hasHook && !slices.ContainsFunc(c.server.args, mayLoad)
}

// movesFiles matches the variables that decide where a hub's client looks, besides those that Inject overrules.
var movesFiles = regexp.MustCompile(`^(HF_HUB|HUGGINGFACE_HUB|TRANSFORMERS)_(CACHE|OFFLINE)$`).MatchString

// hasKnownClient reports whether admission sees all settings of the hub's client, and from has a Secret for its token.
func (c *container) hasKnownClient(from origin) bool {
	for name, value := range c.server.vars {
		switch {
		case name == anyName, oneOf(name, "VLLM_MODEL_REDIRECT_PATH PYTORCH_TRANSFORMERS_CACHE PYTORCH_PRETRAINED_BERT_CACHE"):
			return false
		case movesFiles(name) && !slices.Contains(c.Env, corev1.EnvVar{Name: name, Value: value}):
			return false
		case name == "HF_HUB_OFFLINE" && value != "1": // it would fail when the branch moves
			return false
		case tokenVariable.MatchString(strings.TrimSuffix(name, "_PATH")) && from.secret == "":
			return false
		}
	}
	return true
}

// sharesVolume reports whether another container may fill or read a cache that c would stop using.
func (m *migration) sharesVolume(c *container) bool {
	return slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool {
		return slices.ContainsFunc(m.containers, func(o *container) bool {
			return o != c && o.sees(rootOf(v)) && (c.mayWrite(rootOf(v)) || o.mayWrite(rootOf(v)))
		})
	})
}
