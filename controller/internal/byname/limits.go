package byname

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
)

// maxBytes is more than any disk has. It keeps sums from overflowing.
const maxBytes = 1 << 50

// reserved returns the bytes with which md counts. The hub packs no more than spec.maxBytes.
func reserved(md *v1alpha1.ModelDistribution) int64 {
	return min(max(*cmp.Or(md.Spec.MaxBytes, new(int64)), md.Status.Bytes), maxBytes)
}

// version is a ModelDistribution that counts against the limits.
type version struct {
	model string // the same for all revisions and choices of files
	bytes int64
}

func versionOf(md *v1alpha1.ModelDistribution) version {
	names := cmp.Or(md.Spec.Targets.Clusters, &v1alpha1.ClusterTargets{})
	return version{fmt.Sprintln(md.Spec.ModelName, names.HuggingFaceName, names.ModelScopeName), reserved(md)}
}

// versions are those of a namespace, by the names of their objects.
type versions map[string]version

func (v versions) with(name string, added version) versions {
	v = maps.Clone(v)
	v[name] = added
	return v
}

// usage returns what counts against the limits. The second largest version of each model is free, because the old Pods
// of a rollout stay until the new ones run.
func (v versions) usage() (count int, bytes int64) {
	sizes := map[string][]int64{}
	for _, one := range v {
		sizes[one.model] = append(sizes[one.model], one.bytes)
		count, bytes = count+1, bytes+one.bytes
	}
	for _, all := range sizes {
		if len(all) > 1 {
			slices.Sort(all)
			count, bytes = count-1, bytes-all[len(all)-2]
		}
	}
	return count, bytes
}

// VolumeFor returns the size of a volume in which the built-in registry can store so many bytes.
func (p *Policy) VolumeFor(bytes int64) int64 {
	const overhead = 20 // the file system takes up to a twentieth for itself
	bytes += bytes/overhead + p.RegistryKeepsBytes
	return roundUp(bytes*100/(100-p.RegistryKeepsPercent), 10*units.GiB)
}

func roundUp(bytes, step int64) int64 { return (bytes + step - 1) / step * step }

// registry is the state of the built-in registry.
type registry struct {
	// volume is the size of its volume. It is 0 on the disk of a node, which no value enlarges.
	volume int64
	// stored is the size of the images of all namespaces.
	stored int64
}

// helmCommand returns the command that lets a namespace have these versions, or "" if they fit. bytes is the size of
// the one that is not packed yet. The registry also gets room for its next commit.
func (p *planner) helmCommand(wanted versions, bytes int64) string {
	var values []string
	count, total := wanted.usage()
	if count > p.MaxModels {
		values = append(values, fmt.Sprint("byName.maxModels=", count))
	}
	if total > p.MaxBytes {
		values = append(values, "byName.maxSize="+quantity(total))
	}
	r := p.in.registry
	if volume := p.VolumeFor(r.stored + 2*bytes); r.volume > 0 && volume > r.volume && !p.Registry.Enabled() {
		values = append(values, "registry.storage.size="+quantity(volume))
	}
	if len(values) == 0 {
		return ""
	}
	release := kube.HelmRelease{
		Name: p.Release, Namespace: cmp.Or(p.ReleaseNamespace, p.Namespace), Subchart: p.Subchart,
	}
	return release.Upgrade("--set", values...)
}

// diskAdvice says which disks a model needs that no value of the chart enlarges.
func (p *planner) diskAdvice(bytes int64) string {
	text := fmt.Sprintf("Each node that uses it needs that room, too: shoal doctor --model-size %sB checks that", quantity(bytes))
	if p.in.registry.volume == 0 && !p.Registry.Enabled() {
		text += ". So does the node with the built-in registry"
	}
	return text
}

// quantity returns at least so many bytes, as the chart's values take them.
func quantity(bytes int64) string {
	if bytes > 100*units.TiB { // a value has at most six digits
		return fmt.Sprint(roundUp(bytes, units.TiB)/units.TiB, "Ti")
	}
	return fmt.Sprint(roundUp(bytes, units.GiB)/units.GiB, "Gi")
}

func size(bytes int64) string { return units.BytesSize(float64(bytes)) }

func (p *planner) countFits(v versions) bool {
	count, _ := v.usage()
	return count <= p.MaxModels
}

func (p *planner) bytesFit(v versions) bool {
	_, bytes := v.usage()
	return bytes <= p.MaxBytes
}
