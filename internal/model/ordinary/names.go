package ordinary

import (
	"fmt"
	"path"
	"strings"
)

// The beginnings of media types.
const (
	ollamaType = "application/vnd.ollama.image."
	runnerType = "application/vnd.docker.ai."
)

// defaultNames are the file names of layers that have none, by media type. Digests of packed images
// depend on them, so they must not change.
var defaultNames = map[string]string{
	// docker/model-runner, pkg/distribution: types/config.go has the types, and
	// internal/bundle/unpack.go the first four names.
	runnerType + "gguf.v3":             "model.gguf",
	runnerType + "safetensors":         "model.safetensors",
	runnerType + "mmproj":              "model.mmproj",
	runnerType + "chat.template.jinja": "template.jinja",
	runnerType + "gguf.v3+lora":        "adapter.gguf",
	runnerType + "dduf":                "model.dduf",
	runnerType + "license":             "LICENSE",

	// ollama/ollama, server/images.go has the types. Ollama itself names files by their digests.
	ollamaType + "model":     "model.gguf",
	ollamaType + "draft":     "draft.gguf",
	ollamaType + "adapter":   "adapter.gguf",
	ollamaType + "projector": "mmproj.gguf",
	ollamaType + "template":  "template",
	ollamaType + "prompt":    "prompt",
	ollamaType + "system":    "system",
	ollamaType + "embed":     "embed",
	ollamaType + "params":    "params.json",
	ollamaType + "messages":  "messages.json",
	ollamaType + "license":   "LICENSE",
}

// defaultName returns the file name for a layer of this media type, or "".
func defaultName(mediaType string) string {
	base, _, _ := strings.Cut(mediaType, ";")
	return defaultNames[strings.TrimSpace(base)]
}

// nameFiles gives each raw layer without a path its default name. Several layers of weights are the
// shards of one model: model-00001-of-00002.gguf. Other names get a number: LICENSE, LICENSE-2.
func nameFiles(layers []Layer) {
	taken, total, seen := map[string]bool{}, map[string]int{}, map[string]int{}
	var unnamed []*Layer
	for i, l := range layers {
		taken[strings.ToLower(l.Path)] = true
		if l.Encoding == Raw && l.Path == "" {
			unnamed = append(unnamed, &layers[i])
			total[defaultName(l.MediaType)]++
		}
	}
	if len(unnamed) == 1 && unnamed[0].MediaType == runnerType+"gguf.v3+lora" && !taken["model.gguf"] {
		unnamed[0].Path = "model.gguf" // the name that model.Rules1 give it
		return
	}
	for _, l := range unnamed {
		name := defaultName(l.MediaType)
		ext := path.Ext(name)
		stem := strings.TrimSuffix(name, ext)
		seen[name]++
		if total[name] > 1 && (name == "model.gguf" || name == "model.safetensors" || name == "draft.gguf") {
			stem = fmt.Sprintf("%s-%05d-of-%05d", stem, seen[name], total[name])
		}
		l.Path = stem + ext
		for n := 2; taken[strings.ToLower(l.Path)]; n++ {
			l.Path = fmt.Sprintf("%s-%d%s", stem, n, ext)
		}
		taken[strings.ToLower(l.Path)] = true
	}
}
