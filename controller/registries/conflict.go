package registries

import (
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
)

// ConflictingDistribution returns the NAMESPACE/NAME of the ModelDistribution that causes md to be refused: one that
// came first and pushes different files to the same image. It returns "" if there is none. all may contain md.
//
// A ModelDistribution that is packed (status.digest) is never refused.
func ConflictingDistribution(md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) string {
	first := md
	for i := range all {
		if other := &all[i]; SameImage(other, md) && other.DeletionTimestamp.IsZero() && precedes(other, first) {
			first = other
		}
	}
	if md.Status.Digest != "" || sameFiles(first, md) {
		return ""
	}
	return first.Namespace + "/" + first.Name
}

// precedes reports whether a takes precedence over b for an image: a packed ModelDistribution precedes one that is not,
// and otherwise the older one precedes the newer one.
func precedes(a, b *v1alpha1.ModelDistribution) bool {
	if packedA, packedB := a.Status.Digest != "", b.Status.Digest != ""; packedA != packedB {
		return packedA
	}
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.CreationTimestamp.Before(&b.CreationTimestamp)
	}
	return a.UID < b.UID
}

// sameFiles reports whether a and b have the same source. PVCs with the same name in different namespaces are different
// volumes.
func sameFiles(a, b *v1alpha1.ModelDistribution) bool {
	return sources.Identity(&a.Spec.ModelSource) == sources.Identity(&b.Spec.ModelSource) && (a.Spec.ModelSource.PVC == nil || a.Namespace == b.Namespace)
}

// SameImage reports whether a and b push to the same image in at least one registry.
func SameImage(a, b *v1alpha1.ModelDistribution) bool {
	for _, l := range Locations(&a.Spec) {
		if (l.Host == builtin.Host || l.InFleetRegistry()) && a.Namespace != b.Namespace {
			continue // only one of them may push there, and the other one must not be able to block it
		}
		if slices.ContainsFunc(Locations(&b.Spec), func(other Location) bool { return l.ImageKey() == other.ImageKey() }) {
			return true
		}
	}
	return false
}
