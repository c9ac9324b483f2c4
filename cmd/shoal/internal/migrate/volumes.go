package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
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
func (m *migration) findShoalClaims(ctx context.Context) error {
	for _, v := range m.pod.Volumes {
		name := m.claimOf(v.Name)
		found, err := get[corev1.PersistentVolumeClaim](ctx, m.objects, kindClaim, name)
		if err != nil {
			return err
		}
		md, err := get[object](ctx, m.objects, kindDistribution, name)
		if err != nil && !apierrors.IsForbidden(err) {
			return err
		}
		if found != nil && !isShoals(found) || found == nil && md == nil && (name == "" || !strings.HasPrefix(v.Name, volumeName)) {
			continue
		}
		if m.shoals[name] = true; md != nil {
			m.existing = append(m.existing, md)
		} else {
			m.note("the claim %s is Shoal's already: check that its ModelDistribution names all clusters of the workload", name)
		}
	}
	return nil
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

// canTakeModel is false for mounts that are read-only, or whose content comes from Kubernetes.
func (m *migration) canTakeModel(mount corev1.VolumeMount) bool {
	v := m.volume(mount.Name)
	return !mount.ReadOnly && v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil
}

// modelOptions are the options with which Triton, llama.cpp, TGI, TensorFlow Serving, TorchServe and KServe take a path.
const modelOptions = "-m --model --model-path --model-dir --model-id --model-base-path --model-repository --model-store"

// findVolumes finds the model of --volume. If there is none in any other way, it looks at the arguments of other servers.
func (m *migration) findVolumes(ctx context.Context) (err error) {
	name, folder, _ := strings.Cut(m.Volume, "/")
	if name != "" && !isMounted(m.pod, name) {
		return fmt.Errorf("no container mounts a volume %s: correct --volume", name)
	}
	hasModel := name != "" || m.hasServer || len(m.found)+len(m.shoals) > 0
	for _, c := range m.containers[len(m.pod.InitContainers):] {
		for _, v := range c.VolumeMounts {
			if p := (place{name, path.Join("/", folder)}); p.overlaps(rootOf(v)) {
				err = cmp.Or(err, m.require(c, m.findPath(ctx, c, pathOf(v, p))))
			}
		}
		for _, command := range c.calls {
			for i := 0; i < len(command.words) && !hasModel; i++ {
				_, _, value := optionValue(command.words[i:min(i+2, len(command.words))], modelOptions)
				if p, _ := placeOf(c.Container, value); p.volume != "" {
					err = cmp.Or(err, m.require(c, m.findPath(ctx, c, value)))
				}
			}
		}
	}
	return err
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
		return unclearf("programs write to %s, and it may hold logins. "+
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
	_, isUnclear := errors.AsType[unclear](err)
	fills := func(o *container) bool { return o.isUnclear && o.mayWrite(p) }
	if (isUnclear || len(m.proposed) > 0) && m.Source == "" && slices.ContainsFunc(m.containers, fills) {
		m.isUncertain = true // the note about that init container names the cause
		return nil
	} else if err != nil && (!isUnclear || m.Source == "") {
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
	switch {
	case name != "":
		from, err = m.originOfClaim(ctx, name)
	case v.CSI != nil && v.CSI.Driver == ossDriver:
		from = m.ossOrigin(v.Name, v.CSI.VolumeAttributes, localSecret(v.CSI.NodePublishSecretRef))
	case v.FlexVolume != nil && v.FlexVolume.Driver == ossFlexDriver:
		from = m.ossOrigin(v.Name, v.FlexVolume.Options, localSecret(v.FlexVolume.SecretRef))
	default:
		from.name = p.volume
		err = unclearf("Shoal cannot read the volume %s, which is neither a claim nor in OSS: give --source", p.volume)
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

func (m *migration) originOfClaim(ctx context.Context, name string) (origin, error) {
	volume, err := m.volumeOfClaim(ctx, name)
	switch {
	case apierrors.IsForbidden(err), err == nil && volume == nil:
		m.note("the PersistentVolume of the claim %s is not known: if it is in OSS, migrate with the right to read it, "+
			"or add it and its claim to the file", name)
	case err != nil:
		return origin{}, err
	case volume.Spec.CSI != nil && volume.Spec.CSI.Driver == ossDriver:
		return m.ossOrigin(volume.Name, volume.Spec.CSI.VolumeAttributes, volume.Spec.CSI.NodePublishSecretRef), nil
	case volume.Spec.FlexVolume != nil && volume.Spec.FlexVolume.Driver == ossFlexDriver:
		return m.ossOrigin(volume.Name, volume.Spec.FlexVolume.Options, volume.Spec.FlexVolume.SecretRef), nil
	}
	return origin{kind: claim, name: name}, nil
}

// volumeOfClaim returns the PersistentVolume of a claim, or nil. In a file, it is the only one that can be bound to it.
func (m *migration) volumeOfClaim(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	c, err := get[corev1.PersistentVolumeClaim](ctx, m.objects, kindClaim, name)
	switch {
	case c == nil:
		return nil, err
	case c.Spec.VolumeName != "" || c.UID != "":
		return get[corev1.PersistentVolume](ctx, m.objects, kindVolume, c.Spec.VolumeName)
	}
	selector, err := metav1.LabelSelectorAsSelector(cmp.Or(c.Spec.Selector, &metav1.LabelSelector{}))
	if err != nil {
		return nil, fmt.Errorf("the claim %s: %w", name, err)
	}
	all, err := findAll[corev1.PersistentVolume](ctx, m.objects, kindVolume, "")
	all = slices.DeleteFunc(all, func(v corev1.PersistentVolume) bool {
		otherClass := c.Spec.StorageClassName != nil && *c.Spec.StorageClassName != v.Spec.StorageClassName
		return otherClass || !selector.Matches(labels.Set(v.Labels)) || v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Name != name
	})
	if len(all) != 1 {
		return nil, err
	}
	return &all[0], nil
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
