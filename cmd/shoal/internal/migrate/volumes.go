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
			m.existing = append(m.existing, *md)
		} else {
			m.note("the claim %s is Shoal's already: check that its ModelDistribution names all clusters of the workload", name)
		}
	}
	return nil
}

func isShoals(c *corev1.PersistentVolumeClaim) bool { return c.Labels[member.ReplicaLabel] != "" }

func (m *migration) isShoalVolume(name string) bool {
	v := m.volume(name)
	return m.shoals[m.claimOf(name)] || v != nil && v.CSI != nil && v.CSI.Driver == shoalDriver
}

// claimOf returns the claim of a volume, or "". For a StatefulSet's own claims, it is that of the first Pod.
func (m *migration) claimOf(volume string) string {
	if slices.ContainsFunc(m.ownClaims, func(c corev1.PersistentVolumeClaim) bool { return c.Name == volume }) {
		return volume + "-" + m.meta.Name + "-0"
	}
	if v := m.volume(volume); v != nil && v.PersistentVolumeClaim != nil {
		return v.PersistentVolumeClaim.ClaimName
	}
	return ""
}

// canHoldModel is false for volumes whose content comes from Kubernetes.
func (m *migration) canHoldModel(volume string) bool {
	v := m.volume(volume)
	return v == nil || v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil
}

var looksLikeModel = regexp.MustCompile(`(?i)model|weights`).MatchString

// replaceVolumes replaces the volume of --volume. Without that option, and if no model was found in another way, it
// replaces the claims and OSS volumes that are named like a model.
func (m *migration) replaceVolumes(ctx context.Context) error {
	guesses := m.Volume == "" && len(m.shoals) == 0 && !m.hasServer
	var roots []place
	for _, c := range m.pod.Containers {
		for _, v := range c.VolumeMounts {
			volume := m.volume(v.Name)
			isStored := m.claimOf(v.Name) != "" || volume != nil && (volume.CSI != nil || volume.FlexVolume != nil)
			switch root := rootOf(v); {
			case m.isShoalVolume(v.Name) || slices.ContainsFunc(slices.Concat(roots, m.replaced), root.overlaps):
			case v.Name == m.Volume, guesses && isStored && looksLikeModel(v.Name+v.MountPath+m.claimOf(v.Name)):
				roots = append(roots, root)
			case guesses && isStored:
				m.note("not understood: the volume %s stays as it is: if it has a model, give --volume=%[1]s", v.Name)
			}
		}
	}
	if m.Volume != "" && len(roots) == 0 && !slices.ContainsFunc(m.replaced, func(p place) bool { return p.volume == m.Volume }) {
		return fmt.Errorf("no container mounts a volume %s: correct --volume", m.Volume)
	}
	for _, root := range roots {
		if err := m.noteIfUnclear("the volume "+root.volume, m.replacePlace(ctx, root, nil)); err != nil {
			return err
		}
	}
	return nil
}

// replacePlace replaces a folder of a volume, or some files in it, by a claim with the same content.
func (m *migration) replacePlace(ctx context.Context, p place, files []string) error {
	from, err := m.originOf(ctx, p)
	if _, isUnclear := errors.AsType[unclear](err); err != nil && (!isUnclear || m.Source == "") {
		return err
	}
	from = m.withOptions(from)
	from.include = files
	added, err := m.addModel(ctx, from, "")
	if err != nil {
		return err
	}
	m.note("the claim %s replaces the model in the volume %s. It has the files as they are now: "+
		"for other files, create a ModelDistribution with another version", added.object.Name, p.volume)
	if from.kind == claim {
		m.note("the hub packs the claim %s in a Job: it needs the chart's value hub.packer=job, has to run in this cluster, "+
			"and the volume has to allow one more Pod", from.name)
	}
	for _, c := range m.pod.InitContainers {
		if m.isInit(&c) && !m.readsOnly(&c, p) {
			m.note("what the init container %s writes there is no longer read: remove it if it only downloads", c.Name)
		}
	}
	return m.mountInstead(ctx, p, added, "")
}

// originOf returns the source that has the files of a place.
func (m *migration) originOf(ctx context.Context, p place) (from origin, err error) {
	name, v := m.claimOf(p.volume), m.volume(p.volume)
	switch {
	case name != "":
		from, err = m.originOfClaim(ctx, name)
	case v != nil && v.CSI != nil && v.CSI.Driver == ossDriver:
		from = m.ossOrigin(v.Name, v.CSI.VolumeAttributes, localSecret(v.CSI.NodePublishSecretRef))
	case v != nil && v.FlexVolume != nil && v.FlexVolume.Driver == ossFlexDriver:
		from = m.ossOrigin(v.Name, v.FlexVolume.Options, localSecret(v.FlexVolume.SecretRef))
	default:
		return from, unclearf("Shoal cannot read the volume %s, which is neither a claim nor in OSS: give --source", p.volume)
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
	return origin{kind: claim, name: name, secret: m.Object.Secret}, nil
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
