package modeluse

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// plainFolder has a folder with the files of each model. Its name differs between models, because transformers 4
// copies a model's code into a cache that it names after the folder.
const plainFolder = "/shoal/models"

// client is how the programs of a container find the models of a model hub.
type client struct {
	hub clientcache.Hub
	// variable names the cache. Its value is folder, unless the container has set it.
	variable, folder string
	// overrides are variables that some programs prefer. Admission cannot see whether an image sets them, so each gets
	// the value of variable. If the container has set one, the models appear in that folder, too.
	overrides []string
	// ofLibraries are like overrides, but each belongs to a library that the container may use for other models, or not
	// at all. So a value that cannot be used is only worth a warning.
	ofLibraries []string
	// settings keep programs from asking the model hub, which may have a newer commit, and from writing to the cache.
	settings []corev1.EnvVar
	// endpoint names the address of the hub. otherAddresses choose it if endpoint is not set, and site is the default.
	endpoint, site string
	otherAddresses []string
	// short is the hub in the name of a sidecar.
	short string
}

var clients = map[Kind]client{
	HuggingFace: {
		hub: clientcache.HuggingFace, variable: "HF_HUB_CACHE", folder: "/shoal/huggingface",
		// HF_HOME is not among them: programs write their tokens and the code of models there.
		overrides: []string{"HUGGINGFACE_HUB_CACHE", "TRANSFORMERS_CACHE", "SENTENCE_TRANSFORMERS_HOME", "LLAMA_CACHE"},
		// fastembed and LlamaIndex pass folders of their own to huggingface_hub. None is needed for timm, diffusers, peft,
		// OpenCLIP, faster-whisper, WhisperX, SpeechBrain, FlagEmbedding, LangChain, GLiNER, Model2Vec, txtai and Docling.
		ofLibraries: []string{"FASTEMBED_CACHE_PATH", "LLAMA_INDEX_CACHE_DIR"},
		settings: []corev1.EnvVar{
			{Name: offlineVariable, Value: "1"},
			{Name: "LLAMA_OFFLINE", Value: "1"}, {Name: "LLAMA_ARG_OFFLINE", Value: "1"}, // builds of llama.cpp differ
		},
		endpoint: EndpointVariable, site: "https://huggingface.co", short: "huggingface",
	},
	ModelScope: {
		hub: clientcache.ModelScope, variable: "MODELSCOPE_CACHE", folder: "/shoal/modelscope",
		// This client has no variable that makes it offline. vLLM passes HF_HUB_OFFLINE on to it.
		settings: []corev1.EnvVar{
			{Name: offlineVariable, Value: "1"},
			{Name: "MODELSCOPE_DOWNLOAD_FILE_LOCK", Value: "false"}, {Name: "MODELSCOPE_HUB_FILE_LOCK", Value: "false"}, // its earlier name
		},
		endpoint: ModelScopeVariable, otherAddresses: []string{ModelScopeDomainVariable, ModelScopeSiteVariable},
		site: "https://modelscope.cn", short: "modelscope",
	},
}

// withVariables returns a copy in which each model has the variable that names its folder.
func withVariables(models []Model) []Model {
	models = slices.Clone(models)
	for i := range models {
		models[i].Variable = cmp.Or(models[i].Variable, strings.TrimSuffix(fmt.Sprint("SHOAL_MODEL_", i+1), "_1"))
	}
	return models
}

// containersOf returns the init containers of a Pod, and then the others.
func containersOf(spec *corev1.PodSpec) (all []*container) {
	for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list {
			all = append(all, &container{Container: &list[i], pod: spec})
		}
	}
	return all
}

// isExempt reports whether a container gets no cache and no variables. KServe's downloader has to
// stay online for sources that are not listed.
func (c *container) isExempt() bool {
	return IsSidecar(c.Name) || len(downloadsOf(c.Container)) > 0
}

// isFor reports whether a container gets the model.
func (m Model) isFor(container string) bool {
	return len(m.Containers) == 0 || slices.Contains(m.Containers, container)
}

func (m Model) inject(spec *corev1.PodSpec, all []Model) (warnings []string, err error) {
	name := m.ClaimName()
	switch i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == name }); {
	case i < 0:
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name, ReadOnly: true}
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}})
	case spec.Volumes[i].PersistentVolumeClaim == nil || spec.Volumes[i].PersistentVolumeClaim.ClaimName != name:
		return nil, fmt.Errorf("the Pod has another volume called %s: rename it", name)
	}
	missing := slices.Clone(m.Containers)
	for _, c := range containersOf(spec) {
		missing = slices.DeleteFunc(missing, func(other string) bool { return other == c.Name })
		if !m.isFor(c.Name) || c.isExempt() {
			continue
		}
		asksOnline := func(other Model) bool { return other.Online && other.isFor(c.Name) }
		c.volume, c.online = name, c.setsOnline() || slices.ContainsFunc(all, asksOnline)
		if err := c.add(m, all); err != nil {
			return nil, fmt.Errorf("container %s: %w", c.Name, err)
		}
		warnings = append(warnings, c.warnings...)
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
	online   bool // for the clients of all its models
	warnings []string
}

func (c *container) add(m Model, all []Model) error {
	client, hasClient := clients[m.Kind]
	if hasClient && !c.leavesNameToOther(m, all) {
		if err := c.addToCaches(m, client); err != nil {
			return err
		}
	}
	if m.Path != "" {
		c.set(m.Variable, m.Path)
		return c.mountAtPath(m)
	}
	c.set(m.Variable, path.Join(plainFolder, c.volume))
	return c.mount(path.Join(plainFolder, c.volume), m.files())
}

// leavesNameToOther reports whether m appears only at its path. A cache can show one entry of a
// repository: that without a path, or else the first.
func (c *container) leavesNameToOther(m Model, all []Model) bool {
	rivals := slices.DeleteFunc(slices.Clone(all), func(o Model) bool {
		return o.Kind != m.Kind || o.Name != m.Name || !o.isFor(c.Name)
	})
	shown := max(0, slices.IndexFunc(rivals, func(o Model) bool { return o.Path == "" }))
	return m.Path != "" && rivals[shown].id() != m.id()
}

func (c *container) addToCaches(m Model, client client) error {
	if m.Kind == HuggingFace && strings.HasPrefix(m.Name, "pyannote/") { // other images may have such models built in
		client.overrides = slices.Concat(client.overrides, []string{"PYANNOTE_CACHE"})
	}
	if c.variable(client.variable) == nil {
		c.set(client.variable, client.folder)
	}
	for _, name := range append([]string{client.variable}, client.overrides...) {
		if err := c.addToCache(m, client, name); err != nil {
			return err
		}
	}
	for _, name := range client.ofLibraries {
		if err := c.addToCache(m, client, name); err != nil {
			c.warn("does not find %s through its %s, because %v", m.Address(), name, err)
		}
	}
	if m.Kind == HuggingFace && strings.Contains(c.Image, "text-generation-inference") {
		// TGI's launcher looks for config.json only below the image's HF_HOME. It also starts without the file.
		folder := client.hub.Folders(m.Name)[0]
		_ = c.mount(path.Join("/data/hub", folder), folder)
	}
	c.configure(client)
	return nil
}

// addToCache mounts m in the folder that a variable names.
func (c *container) addToCache(m Model, client client, variable string) error {
	if c.variable(variable) == nil {
		c.set(variable, c.value(client.variable))
	}
	cache := c.value(variable)
	if !path.IsAbs(cache) || strings.Contains(cache, "$") {
		return fmt.Errorf("the folder of the variable %s is not known: remove it, or give it an absolute path as its value", variable)
	}
	// An alias mounts the folder itself. A stored cache may lack its link.
	aliases := client.hub.Aliases(m.Name)
	for _, name := range slices.Concat(client.hub.Folders(m.Name), slices.Sorted(maps.Keys(aliases))) {
		at := path.Join(cache, name)
		if c.online {
			c.openCache(path.Clean(cache), path.Dir(at))
		} else {
			c.keepHomeWritable(path.Clean(cache))
		}
		if err := c.mount(at, cmp.Or(aliases[name], name)); err != nil {
			return err
		}
	}
	return nil
}

// variable returns the last definition of a variable, or nil.
func (c *container) variable(name string) *corev1.EnvVar {
	for i, v := range slices.Backward(c.Env) {
		if v.Name == name {
			return &c.Env[i]
		}
	}
	return nil
}

// set puts a variable before the container's own, which can then refer to it.
func (c *container) set(name, value string) {
	if own := c.variable(name); own == nil {
		c.Env = slices.Insert(c.Env, 0, corev1.EnvVar{Name: name, Value: value})
	} else if own.Value != value {
		c.warn("keeps its own %s instead of %s", name, value)
	}
}

func (c *container) warn(format string, args ...any) {
	if text := Annotation + ": container " + c.Name + " " + fmt.Sprintf(format, args...); !slices.Contains(c.warnings, text) {
		c.warnings = append(c.warnings, text)
	}
}
