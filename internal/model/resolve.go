package model

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/stream"
)

// OrdinaryError means that an image is not a model image, or that its metadata (the file table and
// the hash layers) is missing or wrong. Such an image can still be used as an ordinary one.
type OrdinaryError struct {
	// MetadataLost is true if Shoal packed the image, and a tool that copied it has lost or changed
	// the metadata. Copying the image with Shoal restores it.
	MetadataLost bool
	// Reason says what is missing or wrong.
	Reason error
}

// Error implements error.
func (e *OrdinaryError) Error() string {
	if e.MetadataLost {
		return fmt.Sprintf("the tool that copied it lost its model metadata (%v)", e.Reason)
	}
	return fmt.Sprintf("%v", e.Reason)
}

// Unwrap returns the reason.
func (e *OrdinaryError) Unwrap() error { return e.Reason }

// Image describes a model image. Everything was checked except the layers' bytes.
type Image struct {
	// Reference is the reference that was resolved.
	Reference string
	// Index is the image index. It is empty if the reference names a manifest.
	Index ocispec.Descriptor
	// Manifest is the manifest for linux/amd64. The manifests for other platforms have the same
	// layers.
	Manifest ocispec.Descriptor
	// Table is the file table.
	Table ocispec.Descriptor
	// Layers are in the order of the manifest.
	Layers []Layer
}

// Digest returns the digest that identifies the image: that of the index, or of the manifest if
// there is no index.
func (i *Image) Digest() digest.Digest { return cmp.Or(i.Index.Digest, i.Manifest.Digest) }

// Size returns the size of all layers in bytes.
func (i *Image) Size() int64 {
	var sum int64
	for _, l := range i.Layers {
		sum += l.Size
	}
	return sum
}

// CountFiles returns the number of files and their total size in bytes.
func (i *Image) CountFiles() (n int, size int64) {
	for _, l := range i.Layers {
		n += len(l.Files)
		for _, m := range l.Files {
			size += m.Size
		}
	}
	return n, size
}

// Resolve reads and checks the description of an image in target. If it succeeds, the manifest, the config and the file
// table agree, sizes are within their limits, and no path leaves the model's folder.
//
// If only the metadata is wrong, the error is an *OrdinaryError. It is errdef.ErrNotFound if the
// image does not exist.
func Resolve(ctx context.Context, target oras.ReadOnlyTarget, reference string) (*Image, error) {
	desc, err := target.Resolve(ctx, reference)
	if err != nil {
		return nil, err
	}
	image := &Image{Reference: reference, Manifest: desc}
	if IsIndex(desc.MediaType) {
		image.Index = desc
		if image.Manifest, err = fetchIndex(ctx, target, desc); err != nil {
			return nil, fmt.Errorf("image %s: %w", reference, err)
		}
	}
	if err := image.readMetadata(ctx, target); err != nil {
		return nil, fmt.Errorf("image %s: %w", reference, err)
	}
	return image, nil
}

// readMetadata reads the manifest, the config and the file table.
func (i *Image) readMetadata(ctx context.Context, target content.Fetcher) error {
	var manifest ocispec.Manifest
	if err := fetchJSON(ctx, target, i.Manifest, "manifest", &manifest); err != nil {
		return err
	}
	config, err := fetchConfig(ctx, target, manifest.Config)
	_, noTable := tableDescriptor(manifest.Annotations)
	if failed, ok := errors.AsType[RegistryError](err); ok && noTable != nil && failed.MirrorLacks() {
		// The config would only tell why. Mirrors of release 0.0.1 never stored it.
		return &OrdinaryError{Reason: noTable}
	}
	if err != nil {
		return err
	}
	format := cmp.Or(manifest.Annotations[AnnotationFormat], config.Config.Labels[AnnotationFormat])
	switch format {
	case Format, formatExecutable:
	case "":
		return &OrdinaryError{Reason: errors.New("Shoal did not pack it")} //nolint:staticcheck // a name
	default:
		return &OrdinaryError{Reason: fmt.Errorf("its format is %.20q and this Shoal reads up to %q: use a newer Shoal", format, formatExecutable)}
	}
	if len(config.History) > 0 { // Shoal writes no history, but tools that add a layer do
		return &OrdinaryError{Reason: errors.New("it was built on top of a model image")}
	}
	if err := checkManifest(&manifest, config); err != nil {
		return &OrdinaryError{MetadataLost: true, Reason: err}
	}
	if i.Table, err = tableDescriptor(manifest.Annotations); err != nil {
		return &OrdinaryError{MetadataLost: true, Reason: err}
	}
	raw, err := fetchMetadata(ctx, target, i.Table)
	if err == nil {
		i.Layers, err = ParseFileTable(raw)
	}
	if err == nil {
		err = checkLayers(manifest.Layers, i.Layers)
	}
	if err == nil && format == Format && formatOf(i.Layers) != Format {
		err = errors.New("it has executable files, which format 1 does not allow")
	}
	return classifyMetadataError(ctx, "its file table "+i.Table.Digest.String(), err)
}

// classifyMetadataError returns an *OrdinaryError if err means that a part of the metadata is missing or wrong. If the
// registry did not answer, refused the request or sent damaged bytes, the error is not an *OrdinaryError, because the
// metadata may still be intact.
func classifyMetadataError(ctx context.Context, part string, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	refused, told := errors.AsType[RegistryError](err)
	broken, ok := errors.AsType[*damagedError](err)
	switch {
	case ok:
		return fmt.Errorf("%s: %w", part, broken.error)
	case errors.Is(err, errdef.ErrNotFound):
		return &OrdinaryError{MetadataLost: true, Reason: fmt.Errorf("%s is not in the registry", part)}
	case told && refused.HTTPStatus() != http.StatusNotFound:
		return fmt.Errorf("%s: %w", part, err)
	}
	return &OrdinaryError{MetadataLost: true, Reason: fmt.Errorf("%s does not fit: %w", part, err)}
}

// damagedError means that the bytes that arrived do not have the requested digest. The registry may
// still have the right ones.
type damagedError struct{ error }

// RegistryError is an error of a target that is a registry or a mirror.
type RegistryError interface {
	error
	// HTTPStatus returns the status of the answer, or 0 if there was none.
	HTTPStatus() int
	// MirrorLacks reports whether a mirror has answered that it cannot get this from its upstream.
	MirrorLacks() bool
}

// MirrorRepository is a repository that may be on a mirror.
type MirrorRepository interface {
	// ReportWrongBytes tells the mirror that it has sent wrong bytes for d, so that it checks its copy.
	ReportWrongBytes(ctx context.Context, d digest.Digest) error
}

// fetchMetadata reads a part of the metadata. If a mirror sends wrong bytes, it is told to check
// its copy.
func fetchMetadata(ctx context.Context, target content.Fetcher, desc ocispec.Descriptor) ([]byte, error) {
	raw, err := content.FetchAll(ctx, target, desc)
	if !errors.Is(err, content.ErrMismatchedDigest) {
		return raw, err
	}
	if mirror, ok := target.(MirrorRepository); ok {
		err = errors.Join(err, mirror.ReportWrongBytes(ctx, desc.Digest))
	}
	return nil, &damagedError{err}
}

func fetchJSON(ctx context.Context, target content.Fetcher, desc ocispec.Descriptor, what string, into any) error {
	if err := digests.Check(desc.Digest); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if desc.Size < 0 || desc.Size > MaxManifest {
		return fmt.Errorf("%s %s has %d bytes, the limit is %d", what, desc.Digest, desc.Size, MaxManifest)
	}
	raw, err := content.FetchAll(ctx, target, desc)
	if err != nil {
		return fmt.Errorf("%s %s: %w", what, desc.Digest, err)
	}
	if err := stream.UnmarshalJSON(raw, into, stream.ValuesInManifest); err != nil {
		return fmt.Errorf("%s %s: %w", what, desc.Digest, err)
	}
	return nil
}

// fetchIndex returns the descriptor of a manifest for linux, preferably linux/amd64. All platforms
// have the same layers, and a copy tool may have copied only one of them.
func fetchIndex(ctx context.Context, target content.Fetcher, desc ocispec.Descriptor) (ocispec.Descriptor, error) {
	var index ocispec.Index
	if err := fetchJSON(ctx, target, desc, "index", &index); err != nil {
		return ocispec.Descriptor{}, err
	}
	var found ocispec.Descriptor
	for _, m := range index.Manifests {
		if p := m.Platform; p != nil && p.OS == "linux" && (found.Digest == "" || p.Architecture == "amd64") {
			found = ocispec.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size}
			if p.Architecture == "amd64" {
				break
			}
		}
	}
	if found.Digest == "" {
		return found, &OrdinaryError{Reason: fmt.Errorf("index %s has no manifest for linux", desc.Digest)}
	}
	return found, nil
}

// fetchConfig reads the config of an image. For other kinds of configs it returns an empty one.
func fetchConfig(ctx context.Context, target content.Fetcher, desc ocispec.Descriptor) (*ocispec.Image, error) {
	var config ocispec.Image
	if !IsImageConfig(desc.MediaType) {
		return &config, nil
	}
	return &config, fetchJSON(ctx, target, desc, "config", &config)
}

// checkManifest checks that the layers were not converted, and that containerd would mount exactly
// these.
func checkManifest(manifest *ocispec.Manifest, config *ocispec.Image) error {
	if n := len(manifest.Layers); n == 0 || n > MaxLayers {
		return fmt.Errorf("its manifest has %d layers, it may have 1 to %d", n, MaxLayers)
	}
	want := make([]digest.Digest, len(manifest.Layers))
	for i, l := range manifest.Layers {
		if l.MediaType != ocispec.MediaTypeImageLayer {
			return fmt.Errorf("its layers were compressed or converted (%s)", l.MediaType)
		}
		want[i] = l.Digest
	}
	if !slices.Equal(config.RootFS.DiffIDs, want) {
		return fmt.Errorf("config %s lists other layers than the manifest", manifest.Config.Digest)
	}
	return nil
}

// FetchHashLayer reads the hash layer of l and checks it. The error is an *OrdinaryError if the
// hash layer is missing or wrong.
func FetchHashLayer(ctx context.Context, target content.Fetcher, l Layer) (HashLayer, error) {
	if err := digests.Check(l.Hashes); err != nil {
		return nil, fmt.Errorf("hash layer of %s: %w", l.Digest, err)
	}
	var layer HashLayer
	raw, err := fetchMetadata(ctx, target, l.HashesDescriptor())
	if err == nil {
		layer, err = ParseHashLayer(raw, l.Root, l.Size)
	}
	return layer, classifyMetadataError(ctx, "the hash layer of "+l.Digest.String(), err)
}

// HashesDescriptor returns the descriptor of the hash layer.
func (l Layer) HashesDescriptor() ocispec.Descriptor {
	return ocispec.Descriptor{
		MediaType: MediaTypeHashLayer,
		Digest:    l.Hashes,
		Size:      int64(countPieces(l.Size, HashLayerPiece)) * sha256.Size,
	}
}
