// Package sigformat says where cosign keeps signatures in a repository (cosign, specs/SIGNATURE_SPEC.md and
// specs/BUNDLE_SPEC.md). Copies, mirrors and the built-in registry use it to carry signatures. They verify none.
package sigformat

import (
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/digests"
)

// MaxBytes limits the blobs of a manifest that is carried as a signature. A signature has a few KiB, but an
// attestation has the same media type, and may contain an SBOM.
const MaxBytes = 16 << 20

const (
	// MaxListed is how many referrers nodes accept for an image, and how many signatures under its Tag.
	MaxListed = 100
	// SignPredicate tells a signature from an attestation, such as an SBOM, which approves nothing.
	SignPredicate = "https://sigstore.dev/cosign/sign/v1"
	// PredicateAnnotation is on the manifest of a bundle. It is not signed.
	PredicateAnnotation = "dev.sigstore.bundle.predicateType"
)

// IsAttestation reports whether the annotations of a referrer call it an attestation.
func IsAttestation(annotations map[string]string) bool {
	predicate := annotations[PredicateAnnotation]
	return predicate != "" && predicate != SignPredicate
}

// MaySign reports whether an entry in a list of referrers can be a signature. Under a ListTag, the artifact type may be
// missing, or be the generic type of the config.
func MaySign(entry ocispec.Descriptor) bool {
	kind := strings.TrimPrefix(entry.ArtifactType, "application/vnd.")
	return !IsAttestation(entry.Annotations) && (kind == "" || strings.HasPrefix(kind, "oci.") ||
		strings.HasPrefix(kind, "dev.sigstore.bundle") || strings.HasPrefix(kind, "dev.cosign.artifact.sig"))
}

// ListTag returns the tag under which a registry without the referrers API lists the referrers of d.
func ListTag(d digest.Digest) string { return strings.Replace(d.String(), ":", "-", 1) }

// Tag returns the tag of the manifest that has the signatures of d in the form of cosign 2, one in each layer.
func Tag(d digest.Digest) string { return ListTag(d) + ".sig" }

// SubjectOf is the reverse of Tag, and of its counterpart for attestations. ok is false for all other tags.
func SubjectOf(tag string) (d digest.Digest, ok bool) {
	name, kind, _ := strings.Cut(tag, ".")
	d = digest.Digest(strings.Replace(name, "-", ":", 1))
	return d, (kind == "sig" || kind == "att") && digests.IsSHA256(d) && ListTag(d) == name
}

// IsLayer reports whether a layer has the media type of a signature, in either form.
func IsLayer(layer ocispec.Descriptor) bool {
	return layer.MediaType == "application/vnd.dev.cosign.simplesigning.v1+json" ||
		strings.HasPrefix(layer.MediaType, "application/vnd.dev.sigstore.bundle")
}

// Missing returns the signatures of want that have lacks. Both are the layers under a Tag, or lists of referrers.
// Layers of different signers can have the same digest, because the signature itself is an annotation.
func Missing(have, want []ocispec.Descriptor) (missing []ocispec.Descriptor) {
	keyOf := func(d ocispec.Descriptor) [2]string {
		return [2]string{d.Digest.String(), d.Annotations["dev.cosignproject.cosign/signature"]}
	}
	known := map[[2]string]bool{}
	for _, d := range have {
		known[keyOf(d)] = true
	}
	for _, d := range want {
		if !known[keyOf(d)] {
			known[keyOf(d)] = true
			missing = append(missing, d)
		}
	}
	return missing
}
