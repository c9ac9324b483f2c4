package modeluse

import (
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// ModelScope's library has no offline mode. For each load by name, it lists the newest commit, and downloads what
// differs into its cache. That fails in a read-only mount. This file guesses which containers will do that.

// modelScopeCall matches a download with ModelScope's library or commands.
var modelScopeCall = regexp.MustCompile(`\b(snapshot|model_file)_download\(|` + modelScopeCommand.String())

// useOfName is what a container does with the names of its models from ModelScope.
type useOfName int

const (
	mayAsk   useOfName = iota // its spec tells nothing
	asks                      // it gives a name to a program
	usesDisk                  // its program is known to read the mounted files without asking
)

func (p *program) useOfModelScope(m Model) useOfName {
	// vLLM passes HF_HUB_OFFLINE on to the library. SGLang looks into the cache first.
	isOfflineVLLM := p.mayRunVLLM() && p.isOffline()
	engineStaysLocal := p.mayRunSGLang() || isOfflineVLLM
	hasPath := slices.ContainsFunc(p.VolumeMounts, func(v corev1.VolumeMount) bool { // by the option, or for KServe
		return v.Name == m.ClaimName() && v.SubPath == path.Join(m.files(), m.Subfolder) && !RepeatsCache(v)
	})
	switch {
	case strings.Contains(p.line, "local_files_only=True"):
		return usesDisk
	case modelScopeCall.MatchString(p.line):
		return asks
	case engineStaysLocal || hasPath || p.namesFolder(m):
		return usesDisk
	case slices.Contains(p.words, m.Name):
		return asks
	}
	return mayAsk
}

// askersOfModelScope returns, by container, a model for which it is likely to ask ModelScope. A container whose spec
// tells nothing counts only if no other one is known to use the model: it is mostly a proxy or an exporter.
func askersOfModelScope(spec *corev1.PodSpec, models []Model) map[string]Model {
	askers := map[string]Model{}
	if !slices.ContainsFunc(models, func(m Model) bool { return m.Kind == ModelScope }) {
		return askers
	}
	programs := programsOf(spec, models)
	for _, m := range slices.Backward(models) { // the first one wins
		byUse := map[useOfName][]string{}
		for _, p := range programs {
			if m.Kind == ModelScope && m.isFor(p.Name) {
				use := p.useOfModelScope(m)
				byUse[use] = append(byUse[use], p.Name)
			}
		}
		names := byUse[asks]
		if len(names)+len(byUse[usesDisk]) == 0 {
			names = byUse[mayAsk]
		}
		for _, name := range names {
			askers[name] = m
		}
	}
	return askers
}
