package migrate

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shoal-project/shoal/controller/member"
)

const (
	// ossDriver and ossFlexDriver are the drivers of ACK's OSS volumes.
	ossDriver, ossFlexDriver = "ossplugin.csi.alibabacloud.com", "alicloud/oss"
	shoalDriver              = "csi.shoal.dev"
)

// findShoalClaims finds the claims of the workload that Shoal has made, so that a second migration only adds clusters.
func (m *migration) findShoalClaims(ctx context.Context) {
	for _, v := range m.pod.Volumes {
		name := m.claimOf(v.Name)
		found, md := get[corev1.PersistentVolumeClaim](ctx, m, kindClaim, name), get[object](ctx, m, kindDistribution, name)
		if found != nil && !isShoals(found) || found == nil && md == nil && (name == "" || !strings.HasPrefix(v.Name, volumeName)) {
			continue
		}
		if m.shoals[name] = true; md != nil {
			m.existing = append(m.existing, md)
		} else {
			m.note("the claim %s is Shoal's already: check that its ModelDistribution names all clusters of the workload", name)
		}
	}
}

func isShoals(c *corev1.PersistentVolumeClaim) bool { return c.Labels[member.ReplicaLabel] != "" }

func (m *migration) isShoalMount(mount corev1.VolumeMount) bool {
	v := m.volume(mount.Name)
	return m.shoals[m.claimOf(mount.Name)] || v.CSI != nil && v.CSI.Driver == shoalDriver
}

// claimOf returns the claim of a volume, or "". For a StatefulSet's own claims, it is that of the first Pod.
func (m *migration) claimOf(volume string) string {
	if slices.ContainsFunc(m.ownClaims, func(c corev1.PersistentVolumeClaim) bool { return c.Name == volume }) {
		return volume + "-" + m.meta.Name + "-0"
	}
	if v := m.volume(volume); v.PersistentVolumeClaim != nil {
		return v.PersistentVolumeClaim.ClaimName
	}
	return ""
}

func (m *migration) isReadOnly(mount corev1.VolumeMount) bool {
	v := m.volume(mount.Name)
	return mount.ReadOnly || v.ConfigMap != nil || v.Secret != nil || v.Projected != nil || v.DownwardAPI != nil
}

// modelOptions are the options with which Triton, llama.cpp, TGI, TensorFlow Serving, TorchServe and KServe take a path.
const modelOptions = "-m --model --model-path --model-dir --model-id --model-base-path --model-repository --model-store"

// modelPaths returns the values of modelOptions, and of the variables that these servers have for them.
func (c *container) modelPaths() (values []string) {
	for _, command := range c.calls {
		for i := range command.words {
			_, _, value := optionValue(command.words[i:min(i+2, len(command.words))], modelOptions)
			values = append(values, value)
		}
	}
	if !slices.ContainsFunc(values, func(value string) bool { return value != "" }) {
		return []string{c.vars.first("MODEL_ID", "LLAMA_ARG_MODEL", "MODEL_BASE_PATH", "MODEL_PATH", "MODEL_DIR")}
	}
	return values
}

// findVolumes finds the model of --volume. If there is none in any other way, it looks at the arguments of other servers.
func (m *migration) findVolumes(ctx context.Context) {
	name, folder, _ := strings.Cut(m.Volume, "/")
	if name != "" && !isMounted(m.pod, name) {
		m.fail(fmt.Errorf("no container mounts a volume %s: correct --volume", name))
	}
	hasModel := name != "" || m.hasServer || len(m.found)+len(m.shoals) > 0
	for _, c := range m.containers[len(m.pod.InitContainers):] {
		for _, v := range c.VolumeMounts {
			if p := (place{name, path.Join("/", folder)}); p.overlaps(rootOf(v)) {
				m.doubt(c, m.findPath(ctx, c, pathOf(v, p)), true)
			}
		}
		for _, value := range c.modelPaths() {
			if p, _ := placeOf(c.Container, value); p.volume != "" && !hasModel {
				m.doubt(c, m.findPath(ctx, c, value), true)
			}
		}
	}
}

var (
	// isModelFile matches the names of files in which models are stored.
	isModelFile = regexp.MustCompile(`\.(gguf|ggml|onnx|bin|pth?|ckpt|safetensors|` +
		`engine|plan|pkl|joblib|h5|keras|mar|nemo|tflite|llamafile)$`).MatchString
	hasExtension = regexp.MustCompile(`\.[A-Za-z][A-Za-z0-9]*$`).MatchString
	// splitGGUF matches the number of a part of a GGUF model.
	splitGGUF = regexp.MustCompile(`-\d{5}-of-(\d{5}\.gguf)$`)
)

// findPath finds the model that a container has at a path.
func (m *migration) findPath(ctx context.Context, c *container, name string) error {
	p, err := placeOf(c.Container, name)
	switch {
	case err != nil:
		return fmt.Errorf("the path of its model is not known to be in a volume: %w", err)
	case m.isShoalMount(corev1.VolumeMount{Name: p.volume}), overlapsAny(p, m.found):
		return nil
	case strings.HasPrefix(path.Base(name), ".") && c.canWrite(p):
		return fmt.Errorf("programs write to %s, and it may hold logins. "+
			"Copy the model out of it, and use shoal distribute", name)
	}
	f, folder := &finding{at: p, reader: c}, p
	var files []string
	around, _ := placeOf(c.Container, path.Dir(name))
	isMount := around != place{p.volume, path.Dir(p.dir)}
	// A subPath with any extension may be a file. Taking it from its parent folder is right for a folder, too.
	if isModelFile(p.dir) || isMount && hasExtension(p.dir) && m.Source == "" {
		folder.dir, files = path.Dir(p.dir), []string{splitGGUF.ReplaceAllString(path.Base(p.dir), "-*-of-$1")}
		if isMount {
			f.part = path.Base(p.dir)
		} else if f.at = folder; !m.readsOnlyGGUF(c, p) {
			files = nil
		}
	}
	f.from, err = m.originOf(ctx, folder)
	fills := func(o *container) bool { return o.isInit && o.mayWrite(p) && !o.keepsVolume(p) }
	if (err != nil || len(m.proposed) > 0) && m.Source == "" && slices.ContainsFunc(m.containers, fills) {
		m.isUncertain = true // the note about that init container names the cause
		return nil
	} else if err != nil && m.Source == "" {
		return err
	}
	if f.from.include = files; m.Source != "" {
		f.from.secret = ""
		for _, name := range m.RemoveInit {
			f.from.secret = cmp.Or(f.from.secret, m.findSecret(m.container(name).Container, m.withOptions(f.from)))
		}
	}
	if _, err = m.withOptions(f.from).source(); err == nil {
		m.found = append(m.found, f)
	}
	return err
}

// readsOnlyGGUF reports whether a server is known to need only one GGUF model of a folder that no other container sees.
func (m *migration) readsOnlyGGUF(c *container, file place) bool {
	folder := place{file.volume, path.Dir(file.dir)}
	return c.namesAllPaths() && path.Ext(file.dir) == ".gguf" &&
		!slices.ContainsFunc(c.places(c.paths, file.volume), func(p place) bool { return p != file && folder.contains(p) }) &&
		!slices.ContainsFunc(m.containers, func(o *container) bool { return o != c && o.sees(folder) })
}

// originOf returns the source that has the files of a place.
func (m *migration) originOf(ctx context.Context, p place) (from origin, err error) {
	name, v := m.claimOf(p.volume), m.volume(p.volume)
	stored := m.volumeOfClaim(ctx, name)
	switch csi, flex := stored.Spec.CSI, stored.Spec.FlexVolume; {
	case csi != nil && csi.Driver == ossDriver:
		from = m.ossOrigin(stored.Name, csi.VolumeAttributes, csi.NodePublishSecretRef)
	case flex != nil && flex.Driver == ossFlexDriver:
		from = m.ossOrigin(stored.Name, flex.Options, flex.SecretRef)
	case v.CSI != nil && v.CSI.Driver == ossDriver:
		from = m.ossOrigin(v.Name, v.CSI.VolumeAttributes, localSecret(v.CSI.NodePublishSecretRef))
	case v.FlexVolume != nil && v.FlexVolume.Driver == ossFlexDriver:
		from = m.ossOrigin(v.Name, v.FlexVolume.Options, localSecret(v.FlexVolume.SecretRef))
	case name == "":
		from.name = p.volume
		err = fmt.Errorf("the volume %s is neither a claim nor in OSS, so Shoal cannot read it: give --source", p.volume)
	case stored.Name == "":
		m.note("the PersistentVolume of the claim %s is not known: if it is in OSS, migrate with the right to read it, "+
			"or add it and its claim to the file", name)
		fallthrough
	default:
		from = origin{kind: claim, name: name}
	}
	from.path = strings.Trim(path.Join("/", from.path, p.dir), "/")
	return from, err
}

func localSecret(ref *corev1.LocalObjectReference) *corev1.SecretReference {
	if ref == nil {
		return nil
	}
	return &corev1.SecretReference{Name: ref.Name}
}

// volumeOfClaim returns the PersistentVolume of a claim, or an empty one. In a file, it is the only one that can be bound.
func (m *migration) volumeOfClaim(ctx context.Context, name string) *corev1.PersistentVolume {
	c, none := get[corev1.PersistentVolumeClaim](ctx, m, kindClaim, name), &corev1.PersistentVolume{}
	if c == nil {
		return none
	} else if c.Spec.VolumeName != "" || c.UID != "" {
		return cmp.Or(get[corev1.PersistentVolume](ctx, m, kindVolume, c.Spec.VolumeName), none)
	}
	selector, err := metav1.LabelSelectorAsSelector(cmp.Or(c.Spec.Selector, &metav1.LabelSelector{}))
	if err != nil {
		m.fail(fmt.Errorf("the claim %s: %w", name, err)) // findAll then returns nothing
	}
	all := slices.DeleteFunc(findAll[corev1.PersistentVolume](ctx, m, kindVolume, ""), func(v corev1.PersistentVolume) bool {
		otherClass := c.Spec.StorageClassName != nil && *c.Spec.StorageClassName != v.Spec.StorageClassName
		return otherClass || !selector.Matches(labels.Set(v.Labels)) || v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Name != name
	})
	if len(all) != 1 {
		return none
	}
	return &all[0]
}

// ossOrigin reads the attributes of an OSS volume, whose driver ignores their case.
func (m *migration) ossOrigin(volume string, attributes map[string]string, secret *corev1.SecretReference) origin {
	lower := variables{}
	for key, value := range attributes {
		lower[strings.ToLower(key)] = strings.TrimSpace(value)
	}
	from := origin{kind: oss, name: lower["bucket"], path: lower["path"], endpoint: lower["url"], region: lower["region"], secret: m.Object.Secret}
	switch {
	case from.secret != "":
	case secret != nil && cmp.Or(secret.Namespace, m.Object.Namespace) == m.Object.Namespace:
		from.secret = secret.Name
	case secret != nil || lower.first("akid", "authtype", "secretref") != "":
		m.noteOtherCredentials("the volume "+volume, from)
	}
	return from
}
