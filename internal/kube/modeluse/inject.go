package modeluse

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/hubcache"
)

// plainFolder has a folder for each model that no client looks up by its name.
const plainFolder = "/shoal/models"

// client is how the programs of a container find the models of a model hub.
type client struct {
	hub hubcache.Hub
	// variable names the cache. Its value is folder, unless the container has set it.
	variable, folder string
	// overrides are variables that some programs prefer. The models appear in their folders, too.
	overrides []string
	// settings keep programs from asking the model hub, which may have a newer commit, and from writing to the cache.
	settings []corev1.EnvVar
}

var clients = map[Kind]client{
	HuggingFace: {
		hub: hubcache.HuggingFace, variable: "HF_HUB_CACHE", folder: "/shoal/huggingface",
		overrides: []string{"HUGGINGFACE_HUB_CACHE", "TRANSFORMERS_CACHE", "SENTENCE_TRANSFORMERS_HOME", "LLAMA_CACHE"},
		settings: []corev1.EnvVar{
			{Name: "HF_HUB_OFFLINE", Value: "1"},
			{Name: "LLAMA_OFFLINE", Value: "1"}, {Name: "LLAMA_ARG_OFFLINE", Value: "1"}, // builds of llama.cpp differ
		},
	},
	ModelScope: {
		hub: hubcache.ModelScope, variable: "MODELSCOPE_CACHE", folder: "/shoal/modelscope",
		// This client has no variable that makes it offline. vLLM passes HF_HUB_OFFLINE on to it.
		settings: []corev1.EnvVar{{Name: "HF_HUB_OFFLINE", Value: "1"}, {Name: "MODELSCOPE_HUB_FILE_LOCK", Value: "false"}},
	},
}

// Inject gives a Pod the volumes, mounts and variables of its models. A second call changes nothing. Variables that a
// container has set stay, with a warning if that matters. After an error, the caller has to discard spec.
func Inject(spec *corev1.PodSpec, models []Model) (warnings []string, err error) {
	models = slices.Clone(models)
	for i := range models {
		m := &models[i]
		if m.Variable == "" {
			m.Variable = strings.TrimSuffix(fmt.Sprint("SHOAL_MODEL_", i+1), "_1")
		}
		more, err := m.inject(spec)
		if err != nil {
			return nil, fmt.Errorf("the annotation %s: %s: %w", Annotation, m.Address(), err)
		}
		warnings = append(warnings, more...)
	}
	return append(warnings, connectAdapters(spec, models)...), nil
}

func (m Model) inject(spec *corev1.PodSpec) (warnings []string, err error) {
	name := m.ClaimName()
	switch i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == name }); {
	case i < 0:
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name, ReadOnly: true}
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}})
	case spec.Volumes[i].PersistentVolumeClaim == nil || spec.Volumes[i].PersistentVolumeClaim.ClaimName != name:
		return nil, fmt.Errorf("the Pod has another volume called %s: rename it", name)
	}
	missing := slices.Clone(m.Containers)
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range containers {
			c := container{Container: &containers[i], pod: spec, volume: name}
			if len(m.Containers) > 0 && !slices.Contains(m.Containers, c.Name) {
				continue
			}
			if err := c.add(m); err != nil {
				return nil, fmt.Errorf("container %s: %w", c.Name, err)
			}
			missing = slices.DeleteFunc(missing, func(other string) bool { return other == c.Name })
			warnings = append(warnings, c.warnings...)
		}
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("the Pod has no container %s: correct the option container", missing[0])
	}
	return warnings, nil
}

// container is a container that gets the volume of a model.
type container struct {
	*corev1.Container

	pod      *corev1.PodSpec
	volume   string
	warnings []string
}

func (c *container) add(m Model) error {
	client, ok := clients[m.Kind]
	if !ok {
		c.set(m.Variable, path.Join(plainFolder, c.volume))
		return c.mount(path.Join(plainFolder, c.volume), "")
	}
	if c.variable(client.variable) == nil {
		c.set(client.variable, client.folder)
	}
	if m.Kind == HuggingFace && c.variable("LLAMA_CACHE") == nil { // without it, llama.cpp needs a writable home
		c.set("LLAMA_CACHE", c.variable(client.variable).Value)
	}
	for _, name := range append([]string{client.variable}, client.overrides...) {
		cache := c.variable(name)
		if cache == nil {
			continue
		}
		if !path.IsAbs(cache.Value) || strings.Contains(cache.Value, "$") {
			return fmt.Errorf("the folder of the variable %s is not known: remove it, or give it an absolute path as its value", name)
		}
		for _, folder := range client.hub.Folders(m.Name) {
			if err := c.mount(path.Join(cache.Value, folder), folder); err != nil {
				return err
			}
		}
	}
	for _, v := range client.settings {
		c.set(v.Name, v.Value)
	}
	c.set(m.Variable, path.Join(c.variable(client.variable).Value, client.hub.Files(m.Name)))
	return nil
}

// variable returns the last definition of a variable, or nil.
func (c *container) variable(name string) *corev1.EnvVar {
	for _, v := range slices.Backward(c.Env) {
		if v.Name == name {
			return &v
		}
	}
	return nil
}

// set puts a variable before the container's own, which can then refer to it.
func (c *container) set(name, value string) {
	if own := c.variable(name); own == nil {
		c.Env = slices.Insert(c.Env, 0, corev1.EnvVar{Name: name, Value: value})
	} else if own.Value != value {
		c.warnings = append(c.warnings, fmt.Sprintf("%s: container %s keeps its own %s instead of %s", Annotation, c.Name, name, value))
	}
}

func (c *container) mount(at, subPath string) error {
	var around corev1.VolumeMount
	for _, other := range c.VolumeMounts {
		switch otherAt := path.Clean(other.MountPath); {
		case otherAt == at && other.Name == c.volume:
			return nil
		case otherAt == at && IsClaimName(other.Name):
			return fmt.Errorf("%s can show the model only once: join the two entries, or give each its own container", at)
		case otherAt == at:
			return fmt.Errorf("the volume %s is mounted at %s: remove that mount", other.Name, at)
		case strings.HasPrefix(at, otherAt+"/") && len(other.MountPath) > len(around.MountPath):
			around = other
		}
	}
	isReadOnly := func(v corev1.Volume) bool {
		return v.Name == around.Name && (v.Image != nil || v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly)
	}
	if around.ReadOnly || slices.ContainsFunc(c.pod.Volumes, isReadOnly) { // the runtime could not create the folder
		return fmt.Errorf("%s would be in the read-only volume %s: remove that mount, or the variable that names it", at, around.Name)
	}
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: c.volume, MountPath: at, SubPath: subPath, ReadOnly: true})
	return nil
}
