package registries

import (
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/sources"
)

// This file converts between a deleted ModelDistribution and the RetainedImage that stands for its
// image in the built-in registry (ADR 54). The hub, the keeper of the registry's disk and the
// commands call it. It sends no requests.

// RetainedImageName returns the name of md's image in the built-in registry: NAMESPACE/modelName:modelVersion.
func RetainedImageName(md *v1alpha1.ModelDistribution) string {
	at := BuiltInLocation(md)
	return at.Repository + ":" + at.Tag
}

// RetainedNamespace returns the namespace to which an image belongs.
func RetainedNamespace(image string) string {
	namespace, _, _ := strings.Cut(image, "/")
	return namespace
}

// RetainedObjectName returns the name of an image's RetainedImage. The image's own name has characters that
// Kubernetes does not allow.
func RetainedObjectName(image string) string {
	return "image-" + digest.FromString(image).Encoded()[:20]
}

// DescribeRetained returns what outlasts a packed ModelDistribution. inUse are the clusters in which Pods still use it.
func DescribeRetained(md *v1alpha1.ModelDistribution, inUse []string, now time.Time) shoalv1alpha1.StoredImage {
	image := shoalv1alpha1.StoredImage{
		Name: RetainedImageName(md), Digest: md.Status.Digest, Bytes: md.Status.Bytes,
		Since: metav1.NewTime(now), Distribution: md.Name, Clusters: inUse,
	}
	if r := record.Of(md); r != nil && !HasBuiltInSource(&md.Spec) {
		image.Record, image.Secret = r.String(), sources.SecretName(&md.Spec.ModelSource)
	}
	return image
}

// RetainedDistribution returns the parts of the deleted object that name its image and its source. It has the UID
// of the RetainedImage. hasSource is false if the image was uploaded, or if its source is not known.
func RetainedDistribution(of *shoalv1alpha1.RetainedImage) (md *v1alpha1.ModelDistribution, hasSource bool) {
	image := of.Spec.Image
	namespace, rest, _ := strings.Cut(image.Name, "/")
	name, version, _ := strings.Cut(rest, ":")
	md = &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: image.Distribution, UID: of.UID},
		Spec:       v1alpha1.ModelDistributionSpec{ModelName: v1alpha1.ModelName(name), ModelVersion: v1alpha1.ModelVersion(version)},
		Status:     v1alpha1.ModelDistributionStatus{Digest: image.Digest},
	}
	SetDefaultRegistry(md)
	r, err := record.Parse(image.Record)
	if err != nil {
		return md, false
	}
	md.Spec.ModelSource, md.Status.Revision, md.Status.PackingRules = r.Source, r.Image.Revision, r.Image.PackingRules
	sources.SetSecretName(&md.Spec.ModelSource, image.Secret)
	return md, true
}
