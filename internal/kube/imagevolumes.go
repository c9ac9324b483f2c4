package kube

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
)

// This file finds out whether the Pods of a cluster can mount image volumes, and which image a
// volume shows. The member and shoal doctor call it.

// AcceptsImageVolumes reports whether the API server keeps an image volume. Between Kubernetes 1.31 and 1.34, a feature gate decides,
// so the version does not tell. dryRun has to create a PodTemplate in a dry run, and to return the answer.
func AcceptsImageVolumes(dryRun func(*corev1.PodTemplate) (*corev1.PodTemplate, error)) (bool, error) {
	const image = "registry.example.com/probe:1"
	template := &corev1.PodTemplate{ObjectMeta: metav1.ObjectMeta{Name: "shoal-probe"}}
	template.Template.Spec = corev1.PodSpec{
		Containers: []corev1.Container{{Name: "probe", Image: image}},
		Volumes:    []corev1.Volume{{Name: "model", VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: image}}}},
	}
	// An API server that does not know the field makes the volume an emptyDir. One without the feature gate drops the
	// whole volume, or only the field, and then misses a type.
	answer, err := dryRun(template)
	if apierrors.IsInvalid(err) {
		return false, nil
	}
	return err == nil && slices.ContainsFunc(answer.Template.Spec.Volumes, func(v corev1.Volume) bool { return v.EmptyDir == nil }), err
}

// WhyNoImageVolumes returns why Pods cannot mount image volumes and what to upgrade, or "". accepted is the result of Accepted.
func WhyNoImageVolumes(accepted bool, nodes []corev1.Node) string {
	switch {
	case !accepted:
		return "this cluster has no image volumes: upgrade it to Kubernetes 1.35"
	case len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n corev1.Node) bool { return ImageVolumesOnNode(&n) }):
		return "no node can mount image volumes: upgrade them to containerd 2.1 and Kubernetes 1.35"
	}
	return ""
}

// ImageVolumesOnNode reports whether a node may be able to mount image volumes. What is not known counts as yes.
func ImageVolumesOnNode(n *corev1.Node) bool {
	before := func(text string, major, minor uint) bool {
		v, err := version.ParseGeneric(text)
		return err == nil && v.LessThan(version.MajorMinor(major, minor))
	}
	runtime, release, _ := strings.Cut(n.Status.NodeInfo.ContainerRuntimeVersion, "://")
	return !before(n.Status.NodeInfo.KubeletVersion, 1, 31) && runtime != "docker" && (runtime != "containerd" || !before(release, 2, 1))
}

// ShowsImageVolume reports whether a volume is the image host/repository@digest: by that digest in any registry, or by its tag.
func ShowsImageVolume(volume corev1.Volume, reference, tag string) bool {
	repository, digest, _ := strings.Cut(reference, "@")
	return volume.Image != nil &&
		(strings.HasSuffix(volume.Image.Reference, "@"+digest) || volume.Image.Reference == repository+":"+tag)
}
