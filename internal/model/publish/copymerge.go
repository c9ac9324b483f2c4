package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/stream"
)

// cosign 2 keeps all signatures of an image under one tag, and all attestations under another. A copy
// that only moved these tags would delete those that were made at the target.

// signatureList is the manifest under such a tag. It is empty if there is none.
type signatureList struct {
	model.Document
	layers []ocispec.Descriptor
}

func parseSignatureList(doc model.Document) (signatureList, error) {
	var m ocispec.Manifest
	if err := stream.UnmarshalJSON(doc.Raw, &m, stream.ValuesInManifest); err != nil {
		return signatureList{}, fmt.Errorf("manifest %s: %w", doc.Desc.Digest, err)
	}
	return signatureList{doc, m.Layers}, nil
}

func readSignatureTag(ctx context.Context, repo *registry.Repository, tag string) (signatureList, error) {
	m, err := repo.GetManifest(ctx, tag)
	if errors.Is(err, errdef.ErrNotFound) {
		return signatureList{}, nil
	}
	if err != nil {
		return signatureList{}, err
	}
	return parseSignatureList(documentOf(m.MediaType, m.Content))
}

func documentOf(mediaType string, raw []byte) model.Document {
	return model.Document{Desc: content.NewDescriptorFromBytes(mediaType, raw), Raw: raw}
}

// mergeSignatures returns what a tag of target should name, if the source has doc there. That is one of the two
// manifests if it has all signatures. Otherwise it is a new one, and config is not empty.
func mergeSignatures(ctx context.Context, target *registry.Repository, tag string, doc model.Document) (
	merged, config model.Document, err error,
) {
	if _, isList := sigformat.SubjectOf(tag); !isList {
		return doc, config, nil
	}
	ours, err := parseSignatureList(doc)
	if err != nil {
		return doc, config, err
	}
	theirs, err := readSignatureTag(ctx, target, tag)
	if err != nil || len(sigformat.Missing(ours.layers, theirs.layers)) == 0 {
		return doc, config, err
	}
	missing := sigformat.Missing(theirs.layers, ours.layers)
	if len(missing) == 0 {
		return theirs.Document, config, nil
	}
	return newSignatureList(slices.Concat(theirs.layers, missing))
}

// newSignatureList returns a manifest with layers. Its config lists them too, as that of any container image does.
func newSignatureList(layers []ocispec.Descriptor) (manifest, config model.Document, err error) {
	image := ocispec.Image{RootFS: ocispec.RootFS{Type: "layers"}, History: make([]ocispec.History, len(layers))}
	for _, l := range layers {
		image.RootFS.DiffIDs = append(image.RootFS.DiffIDs, l.Digest)
	}
	raw, err := json.Marshal(image)
	if err != nil {
		return manifest, config, err
	}
	config = documentOf(ocispec.MediaTypeImageConfig, raw)
	raw, err = json.Marshal(ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: config.Desc, Layers: layers,
	})
	return documentOf(ocispec.MediaTypeImageManifest, raw), config, err
}

var errUnreadTag = errors.New("a tag of the target cannot be read, and may have other signatures")

// tagSignature writes one of cosign's tags. To has the blobs of doc.
func (c *copier) tagSignature(ctx context.Context, tag string, doc model.Document) error {
	before := c.dest.lookUpTag(ctx, tag)
	isRefused := registry.MayLackTag(before.err) && !errors.Is(before.err, errdef.ErrNotFound)
	if isRefused {
		if !c.to.ListLacksTag(ctx, tag) {
			return fmt.Errorf("%w: %w", errUnreadTag, before.err)
		}
		before.err = errdef.ErrNotFound
	}
	if before.err != nil || before.names == doc.Desc.Digest {
		return c.dest.setTag(ctx, doc, before)
	}
	if _, isList := sigformat.SubjectOf(tag); !isList { // cosign reads only one SBOM
		c.dest.warn(fmt.Sprintf("the tag %s named %s in the target, and is replaced", tag, before.names))
	}
	merged, config, err := mergeSignatures(ctx, c.to, tag, doc)
	if err == nil && config.Raw != nil {
		err = c.dest.pushDocument(ctx, config)
	}
	if err != nil {
		return err
	}
	return c.dest.setTag(ctx, merged, before)
}

// keepSignatures adds the signatures that only a layout has to graph.signatures. It returns the documents that these
// need, because an archive is written anew.
func keepSignatures(ctx context.Context, graph *imageGraph, l ocilayout.Location) (kept []model.Document, err error) {
	if len(graph.signatures) == 0 {
		return nil, nil
	}
	l.Reference = graph.root.Desc.Digest.String()
	old, end, err := ocilayout.Open(l)
	if err != nil {
		return nil, nil //nolint:nilerr // it lacks the image, or is damaged, which the copy repairs
	}
	defer end()
	for _, tag := range slices.Sorted(maps.Keys(graph.signatures)) {
		merged, config, err := mergeSignatures(ctx, old, tag, graph.signatures[tag])
		if _, damaged := errors.AsType[*registry.MismatchError](err); damaged {
			continue
		}
		if err == nil && merged.Desc.Digest != graph.signatures[tag].Desc.Digest {
			if config.Raw != nil {
				kept = append(kept, config)
			}
			graph.signatures[tag] = merged
			kept, err = appendWithBlobs(ctx, kept, merged, old, graph.blobs)
		}
		if err != nil {
			return nil, fmt.Errorf("keep the signatures %s of %s: %w", tag, l.Path, err)
		}
	}
	return kept, nil
}

// appendWithBlobs appends a manifest, and those of its blobs that are neither in docs nor in others.
func appendWithBlobs(ctx context.Context, docs []model.Document, m model.Document, from content.Fetcher,
	others []ocispec.Descriptor,
) ([]model.Document, error) {
	blobs, err := successors(ctx, m)
	if err != nil {
		return nil, err
	}
	left := int64(sigformat.MaxBytes)
	for _, blob := range blobs {
		if slices.ContainsFunc(others, func(o ocispec.Descriptor) bool { return o.Digest == blob.Digest }) ||
			slices.ContainsFunc(docs, func(o model.Document) bool { return o.Desc.Digest == blob.Digest }) {
			continue
		}
		if left -= blob.Size; left < 0 || blob.Size < 0 || blob.Digest.Validate() != nil {
			return nil, fmt.Errorf("they are damaged, or have more than %d MiB: name another layout", sigformat.MaxBytes>>20)
		}
		raw, err := content.FetchAll(ctx, from, blob)
		if err != nil {
			return nil, err
		}
		docs = append(docs, model.Document{Desc: blob, Raw: raw})
	}
	return append(docs, m), nil
}
