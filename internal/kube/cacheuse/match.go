// Package cacheuse says which compile caches fit a container, and what the annotation shoal.dev/cache adds to a Pod.
// The controller and shoal cache save call it, so both describe a container in the same way. It sends no request.
package cacheuse

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

const (
	// Annotation of a Pod names its cache. The cache's ModelDistributions have a label with the same key and value.
	Annotation = "shoal.dev/cache"
	// VersionLabel of such a ModelDistribution repeats its name, because volumes select only by labels.
	VersionLabel = "shoal.dev/cache-version"
	// ChoiceAnnotation of a Pod is a compilecache.Choice.
	ChoiceAnnotation = "shoal.dev/cache-choice"
)

// gpuLabels name the type of a node's GPUs. The first one that two nodes have decides: a new node has the labels of its
// cloud at once, and those of the GPU's maker only later.
var gpuLabels = []string{
	"shoal.dev/gpu-type", "nvidia.com/gpu.product", "amd.com/gpu.product-name", "aliyun.accelerator/nvidia_name",
	"cloud.google.com/gke-accelerator", "karpenter.k8s.aws/instance-gpu-name", corev1.LabelInstanceTypeStable,
}

// Hardware returns the labels of a node on which compiled code depends.
func Hardware(node *corev1.Node) map[string]string {
	kept := map[string]string{}
	for key, value := range node.Labels {
		isType := value != "" && value != "k3s" && value != "rke2" // these distributions give all nodes one instance type
		if isType && (key == corev1.LabelArchStable || slices.Contains(gpuLabels, key)) {
			kept[key] = value
		}
	}
	return kept
}

// GPUType returns the most exact name of the GPUs, or "".
func GPUType(hardware map[string]string) (name string) {
	for _, key := range gpuLabels {
		name = cmp.Or(name, hardware[key])
	}
	return name
}

// CheckHardware returns an error if code that was compiled on one node is not for another one.
func CheckHardware(saved, now map[string]string) error {
	if a, b := saved[corev1.LabelArchStable], now[corev1.LabelArchStable]; a != b {
		return differs("architecture", a, b)
	}
	a, b := GPUType(saved), GPUType(now)
	if i := slices.IndexFunc(gpuLabels, func(key string) bool { return saved[key] != "" && now[key] != "" }); i >= 0 {
		a, b = saved[gpuLabels[i]], now[gpuLabels[i]]
	}
	if a != b {
		return differs("GPU type", a, b)
	}
	return nil
}

// Digest returns the digest in an image's name or in a container's imageID, or "".
func Digest(image string) string {
	const prefix = "sha256:"
	if at := len(image) - len(prefix) - 64; at >= 0 && strings.HasPrefix(image[at:], prefix) {
		return image[at:]
	}
	return ""
}

// CheckImage returns an error if a container has another image than the cache. id is "" until the node has pulled it.
func CheckImage(saved *v1alpha1.CompileCache, name, id string) error {
	switch pinned := Digest(name); {
	case pinned != "" && (pinned == saved.ImageDigest || pinned == Digest(saved.Image)):
	case name != saved.Image:
		return differs("image", saved.Image, name)
	case id != "" && Digest(id) != saved.ImageDigest:
		return differs("image", name+"@"+saved.ImageDigest, name+"@"+Digest(id))
	}
	return nil
}

// ClaimLookup says whether a claim is a model of Shoal. The digest may be "".
type ClaimLookup func(claim string) (digest string, isModel bool)

// kserveSource is where KServe says what it will put at /mnt/models.
const kserveSource = "internal.serving.kserve.io/storage-initializer-sourceuri"

// Models returns the names of the models that a container serves. They come from its volumes, from KServe's source, and
// from the arguments of vLLM or SGLang. Adapters do not count.
func Models(pod *corev1.Pod, c *corev1.Container, lookUp ClaimLookup) (models []string) {
	for _, m := range c.VolumeMounts {
		v := volumeOf(&pod.Spec, m)
		switch claim := v.PersistentVolumeClaim; {
		case modeluse.RepeatsCache(m): // the models of saved caches lack it
		case claim != nil:
			if digest, isModel := lookUp(claim.ClaimName); isModel || claim.ReadOnly || m.ReadOnly {
				models = append(models, strings.TrimSuffix(path.Join(claim.ClaimName, m.SubPath)+"@"+digest, "@"))
			}
		case v.Image != nil:
			models = append(models, path.Join(v.Image.Reference, m.SubPath))
		case v.CSI != nil && v.CSI.Driver == driver && v.CSI.VolumeAttributes["image"] != "":
			models = append(models, path.Join(v.CSI.VolumeAttributes["image"], m.SubPath))
		}
	}
	if source, _, _ := strings.Cut(pod.Annotations[kserveSource], "?"); source != "" { // a query may be a login
		models = append(models, source)
	}
	line := strings.Join(slices.Concat(c.Command, c.Args), " ")
	if first, _, _ := strings.Cut(line, " "); len(c.Command) == 0 && strings.ContainsAny(first, "/$") { // vLLM's image runs vllm serve
		line = "serve " + line
	}
	words := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\r\n=\\\"';", r) })
	for i := 1; i < len(words); i++ {
		if slices.Contains([]string{"serve", "--model", "--model-path"}, words[i-1]) && words[i][0] != '-' {
			models = append(models, valueOf(c, words[i]))
		}
	}
	slices.SortFunc(models, func(a, b string) int {
		return cmp.Or(cmp.Compare(withoutDigest(a), withoutDigest(b)), cmp.Compare(a, b))
	})
	return slices.Compact(models)
}

// valueOf replaces a word that is a reference to one of the container's variables.
func valueOf(c *corev1.Container, word string) string {
	for _, v := range slices.Backward(c.Env) {
		if word[0] == '$' && strings.Trim(word, "$(){}") == v.Name {
			return cmp.Or(v.Value, word)
		}
	}
	return word
}

func withoutDigest(model string) string { return strings.TrimSuffix(model, "@"+Digest(model)) }

// CheckModels returns an error if two results of Models differ. A digest counts only if both have it.
func CheckModels(saved, now []string) error {
	if slices.EqualFunc(saved, now, func(a, b string) bool { return a == b || withoutDigest(a) == b || a == withoutDigest(b) }) {
		return nil
	}
	return differs("model", strings.Join(saved, " and "), strings.Join(now, " and "))
}

func differs(what, saved, now string) error {
	return Misfit("it is for the %s %.250s, not %.250s",
		what, cmp.Or(saved, "(unknown)"), cmp.Or(now, "(unknown)"))
}

// ReasonMisfit is the problem of a Pod that no cache fits. Its remedy is to save the Pod's cache. A
// Pod may have no name during its admission, so only its Event has that command.
const ReasonMisfit = "noCacheFits"

// Misfit returns a problem with ReasonMisfit.
func Misfit(format string, args ...any) error {
	return &problem.Problem{Reason: ReasonMisfit, Err: fmt.Errorf(format, args...)}
}
