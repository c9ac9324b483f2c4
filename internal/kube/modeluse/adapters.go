package modeluse

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// resolverVariable names the folder in which vLLM looks for adapters.
const resolverVariable = "VLLM_LORA_RESOLVER_CACHE_DIR"

// connectAdapters tells volumes with a selector what the server calls their base model. That is a path if
// the server is offline. Each model has its Variable.
func connectAdapters(spec *corev1.PodSpec, models []Model) (warnings []string) {
	for _, v := range spec.Volumes {
		if v.CSI == nil || v.CSI.Driver != "csi.shoal.dev" || v.CSI.VolumeAttributes[selection.AttributeSelector] == "" {
			continue
		}
		if server, resolves := serverOf(spec, v.Name); server != nil && !server.setBase(v.CSI.VolumeAttributes, models, resolves) {
			warnings = append(warnings, fmt.Sprintf("%s: vLLM may not find the adapters of the volume %s: "+
				"set its attributes baseModel and baseModelPath", Annotation, v.Name))
		}
	}
	return warnings
}

// serverOf returns the container whose vLLM resolves adapters in a volume, or else the first one that mounts it.
func serverOf(spec *corev1.PodSpec, volume string) (server *container, resolves bool) {
	for i := range spec.Containers {
		c := &container{Container: &spec.Containers[i]}
		for _, mount := range c.VolumeMounts {
			switch {
			case mount.Name != volume:
			case path.Clean(c.value(resolverVariable)) == path.Clean(mount.MountPath):
				return c, true
			case server == nil:
				server = c
			}
		}
	}
	return server, false
}

// setBase completes the attributes of a volume. It returns false if the user has to do that.
func (c *container) setBase(attributes map[string]string, models []Model, resolves bool) bool {
	name := selection.Spec{BaseModel: attributes[selection.AttributeBaseModel]}.BaseNames()[0]
	given := strings.TrimSpace(attributes[selection.AttributeBaseModelPath])
	var bases []Model
	for _, m := range models {
		switch {
		case !m.isFor(c.Name):
		case given == "$("+m.Variable+")":
			attributes[selection.AttributeBaseModelPath] = c.value(m.Variable)
		case name == "" || strings.EqualFold(name, m.Name) || len(models) == 1 && !m.Kind.IsModelHub():
			bases = append(bases, m)
		}
	}
	if given != "" || name == "" && !resolves {
		return true
	}
	if len(bases) != 1 || name == "" && !bases[0].Kind.IsModelHub() {
		return false
	}
	if name == "" {
		attributes[selection.AttributeBaseModel] = bases[0].Name
	}
	served := c.servedAs(bases[0])
	attributes[selection.AttributeBaseModelPath] = served
	return served != ""
}

// servedAs returns what vLLM calls a model, or "" if that is not known. Offline, it replaces a name by the result of
// snapshot_download (vllm/engine/arg_utils.py).
func (c *container) servedAs(m Model) string {
	words := strings.FieldsFunc(strings.Join(slices.Concat(c.Command, c.Args), " "), func(r rune) bool {
		return strings.ContainsRune(" \t\n\"'=;", r)
	})
	has := func(word string) bool { return slices.Contains(words, word) }
	for _, mount := range c.VolumeMounts {
		for _, folder := range []string{mount.MountPath, mount.MountPath + "/"} {
			if mount.Name == m.ClaimName() && has(folder) {
				return folder
			}
		}
	}
	switch {
	case has("$("+m.Variable+")") || has("${"+m.Variable+"}") || has("$"+m.Variable):
		return c.value(m.Variable)
	case m.Kind != HuggingFace: // the path of ModelScope depends on the version of its client
		return ""
	case !isTrue(c.value(offlineVariable)):
		return m.Name
	}
	cache := c.value(clients[HuggingFace].variable)
	return path.Join(cache, clientcache.HuggingFace.Folders(m.Name)[0], "snapshots", selection.CommitPlaceholder)
}

func (c *container) value(variable string) string {
	if v := c.variable(variable); v != nil {
		return v.Value
	}
	return ""
}
