package ocilayout

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/stream"
)

// maxDocument limits index.json and manifests. Registries need not accept longer manifests (distribution-spec).
const maxDocument = 4 << 20

func readDocument(from files, name string) ([]byte, error) {
	f, err := from.open(name)
	if err != nil {
		return nil, err
	}
	raw, err := stream.ReadAll(f, maxDocument)
	if err = errors.Join(err, f.close()); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return raw, nil
}

func readJSON[T ocispec.ImageLayout | ocispec.Index](from files, name string) (document T, err error) {
	raw, err := readDocument(from, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return document, fmt.Errorf("it has no file %s: it is not an OCI layout, or only a part of one", name)
	case err != nil:
		return document, err
	}
	if err := json.Unmarshal(raw, &document); err != nil {
		return document, fmt.Errorf("its %s is damaged (%w): transfer it again", name, err)
	}
	return document, nil
}

// readIndex returns the index.json of a layout. All its digests are valid.
func readIndex(from files) (index ocispec.Index, err error) {
	layout, err := readJSON[ocispec.ImageLayout](from, ocispec.ImageLayoutFile)
	if err != nil {
		return index, err
	}
	if !strings.HasPrefix(layout.Version, "1.") {
		return index, fmt.Errorf("it has the version %.20q, and Shoal knows %s", layout.Version, ocispec.ImageLayoutVersion)
	}
	if index, err = readJSON[ocispec.Index](from, ocispec.ImageIndexFile); err != nil {
		return index, err
	}
	for _, entry := range index.Manifests {
		if err := entry.Digest.Validate(); err != nil {
			return index, fmt.Errorf("its %s lists %.100q: %w", ocispec.ImageIndexFile, entry.Digest, err)
		}
	}
	return index, nil
}

// nameOf returns the name of an entry of index.json: a tag, a whole image reference, or "". Docker and containerd keep
// the whole reference in an annotation of their own.
func nameOf(entry ocispec.Descriptor) string {
	return cmp.Or(entry.Annotations["io.containerd.image.name"], entry.Annotations[ocispec.AnnotationRefName])
}

func isTag(text string) bool {
	return orasregistry.Reference{Reference: text}.ValidateReferenceAsTag() == nil
}

// splitName returns the repository and the tag in a name. Both can be empty.
func splitName(name string) (repository, tag string) {
	name, _, _ = strings.Cut(name, "@")
	colon := strings.LastIndex(name, ":")
	if !isTag(name[colon+1:]) {
		return name, ""
	}
	return name[:max(colon, 0)], name[colon+1:]
}

// CheckTag returns an error if registries would refuse tag.
func CheckTag(tag string) error {
	if !isTag(tag) {
		return fmt.Errorf("%q is not a tag: use at most 128 letters, digits, '_', '.' and '-'", tag)
	}
	return nil
}

// Named returns the entry of index.json that gives a tag to a manifest.
func Named(desc ocispec.Descriptor, tag string) ocispec.Descriptor {
	desc.Annotations = map[string]string{ocispec.AnnotationRefName: tag}
	return desc
}
