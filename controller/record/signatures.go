package record

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

// Registries delete signatures together with their image. So they are saved as the layers of a
// manifest without a subject: their blobs as they are, and each of their manifests as one more blob.

const (
	// savedManifest is the media type of such a blob. Its annotations have the original type, and
	// the end of cosign's tag unless it is a referrer.
	savedManifest      = "application/vnd.shoal.saved-manifest.v1+json"
	typeKey, suffixKey = "dev.shoal.media-type", "dev.shoal.tag-suffix"
	// maxManifest is enough for sigformat.MaxListed signatures with their certificates.
	maxManifest = 1 << 20
)

var cosignSuffixes = []string{".sig", ".att", ".sbom"}

// attached is a manifest that belongs to an image.
type attached struct {
	registry.Manifest
	suffix string
}

// SaveSignatures lets the signatures and other small attachments of the image d outlast it. If it
// finds none, those that were saved before stay.
func (s Store) SaveSignatures(ctx context.Context, d string) error {
	all, err := s.readAttached(ctx, digest.Digest(d))
	if err != nil || len(all) == 0 {
		return err
	}
	tag := s.tag("signatures/" + d)
	return s.reserved(ctx, tag, func() error {
		var layers []ocispec.Descriptor
		for _, a := range all {
			saved, err := oras.PushBytes(ctx, s.Repo, savedManifest, a.Content)
			if err != nil {
				return err
			}
			saved.Annotations = map[string]string{typeKey: a.MediaType, suffixKey: a.suffix}
			layers = append(append(layers, saved), a.blobs()...)
		}
		return s.writeManifest(ctx, tag, nil, layers...)
	})
}

func (s Store) readAttached(ctx context.Context, d digest.Digest) (all []attached, _ error) {
	listed, err := s.Repo.ListReferrers(ctx, ocispec.Descriptor{Digest: d}, sigformat.MaxListed)
	if err != nil {
		return nil, err
	}
	add := func(reference, suffix string) error {
		m, err := s.Repo.GetManifest(ctx, reference)
		if a := (attached{m, suffix}); err == nil && a.isSmall() {
			all = append(all, a)
		}
		return ignoreNotFound(err)
	}
	for _, desc := range listed {
		if err := add(desc.Digest.String(), ""); err != nil {
			return nil, err
		}
	}
	for _, suffix := range cosignSuffixes {
		if err := add(sigformat.ListTag(d)+suffix, suffix); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// blobs returns the layers and the config. An index has none.
func (a attached) blobs() (blobs []ocispec.Descriptor) {
	m := parseManifest(a.Content)
	for _, b := range append(m.Layers, m.Config) {
		if b.Digest != "" {
			blobs = append(blobs, ocispec.Descriptor{MediaType: b.MediaType, Digest: b.Digest, Size: b.Size})
		}
	}
	return blobs
}

// isSmall is false for an attachment that would keep the room of weights.
func (a attached) isSmall() bool {
	var size int64
	for _, b := range a.blobs() {
		size += min(max(b.Size, 0), sigformat.MaxBytes+1)
	}
	return size > 0 && size <= sigformat.MaxBytes && len(a.Content) <= maxManifest
}

// RestoreSignatures attaches to the image d what SaveSignatures has saved, if anything.
func (s Store) RestoreSignatures(ctx context.Context, d string) error {
	tag := s.tag("signatures/" + d)
	m, err := s.readManifest(ctx, tag)
	if err != nil {
		return ignoreNotFound(err)
	}
	isBlob := func(l ocispec.Descriptor) bool { return l.MediaType != savedManifest }
	saved := slices.DeleteFunc(m.Layers, isBlob)
	saved = saved[:min(len(saved), sigformat.MaxListed+len(cosignSuffixes))]
	return s.reserved(ctx, tag, func() error {
		for _, l := range saved {
			if err := s.restore(ctx, digest.Digest(d), l); err != nil {
				return fmt.Errorf("restore a signature of %s: %w", d, err)
			}
		}
		return nil
	})
}

func (s Store) restore(ctx context.Context, d digest.Digest, saved ocispec.Descriptor) error {
	if saved.Size > maxManifest || saved.Digest.Validate() != nil {
		return errors.New("the saved manifest is damaged")
	}
	raw, err := content.FetchAll(ctx, s.Repo, saved)
	if err != nil {
		return err
	}
	desc := content.NewDescriptorFromBytes(saved.Annotations[typeKey], raw)
	suffix := saved.Annotations[suffixKey]
	if !slices.Contains(cosignSuffixes, suffix) {
		return s.Repo.Push(ctx, desc, bytes.NewReader(raw))
	}
	tag := sigformat.ListTag(d) + suffix
	if _, err := s.Repo.Resolve(ctx, tag); !errors.Is(err, errdef.ErrNotFound) {
		return err // if the tag has stayed, it may have newer signatures
	}
	return s.Repo.PushReference(ctx, desc, bytes.NewReader(raw), tag)
}
