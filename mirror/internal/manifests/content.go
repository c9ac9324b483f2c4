package manifests

import (
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/stream"
)

// Content is what a manifest or an index lists.
type Content struct {
	Manifests []ocispec.Descriptor `json:"manifests"` // of an index
	Config    ocispec.Descriptor   `json:"config"`
	Layers    []ocispec.Descriptor `json:"layers"`
	Subject   ocispec.Descriptor   `json:"subject"` // of a referrer
	// Annotations name the file table of a model image.
	Annotations map[string]string `json:"annotations"`
}

// FileTable returns the digest of the file table, or "" if the manifest names none.
func (c Content) FileTable() digest.Digest {
	if d := digest.Digest(c.Annotations[model.AnnotationFileTable]); digests.Check(d) == nil {
		return d
	}
	return ""
}

// Parse returns what a manifest or an index lists.
func Parse(m Manifest) (c Content, err error) {
	if err = stream.UnmarshalJSON(m.Content, &c, stream.ValuesInManifest); err != nil {
		err = fmt.Errorf("manifest %s: %w", m.Digest, err)
	}
	return c, err
}

// Blobs returns the layers and the config.
func (c Content) Blobs() []ocispec.Descriptor {
	return slices.DeleteFunc(append(slices.Clone(c.Layers), c.Config), func(d ocispec.Descriptor) bool { return d.Digest == "" })
}

// MaxDepth is how many manifests can lead to a blob: an index of indexes of images.
const MaxDepth = 3
