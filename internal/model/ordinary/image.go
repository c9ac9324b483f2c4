package ordinary

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"runtime"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/stream"
)

// Encoding is how a layer holds its files.
type Encoding string

// The encodings.
const (
	Raw     Encoding = "raw" // the layer is the content of one file
	Tar     Encoding = "tar"
	TarGzip Encoding = "tar+gzip"
	TarZstd Encoding = "tar+zstd"
)

// Kind says which tool's conventions an image follows.
type Kind string

// The kinds of images.
const (
	Plain       Kind = "image"        // OCI or Docker image, in which later layers change the files of earlier ones
	ModelPack   Kind = "modelpack"    // github.com/modelpack/model-spec
	KitOps      Kind = "kitops"       // github.com/kitops-ml/kitops
	ModelRunner Kind = "model-runner" // github.com/docker/model-runner
	Ollama      Kind = "ollama"       // github.com/ollama/ollama
	Files       Kind = "files"        // github.com/oras-project/oras: layers that are named files or folders, or only tars
)

// Layer is a layer of an image.
type Layer struct {
	Digest    digest.Digest `json:"digest"`
	Size      int64         `json:"size"` // bytes
	MediaType string        `json:"mediaType"`
	Encoding  Encoding      `json:"encoding"`
	// Path is the path of the file if Encoding is Raw.
	Path string `json:"path,omitempty"`
	// ExecuteBit says that the annotations give that file an executable mode. See IsProgram.
	ExecuteBit bool `json:"executeBit,omitempty"`
	// KitPath is the path of the file or folder in a tar that has only its name. See PathInImage.
	KitPath string `json:"kitPath,omitempty"`
}

// IsProgram reports whether a raw layer is an executable file: it has such a mode, and is a program
// as in model.IsProgram. open returns at least the first model.ProgramHead bytes of the layer.
func (l Layer) IsProgram(open func(Layer) (io.ReadCloser, error)) (bool, error) {
	if !l.ExecuteBit || l.Size == 0 {
		return false, nil
	}
	body, err := open(l)
	if err != nil {
		return false, err
	}
	defer body.Close()
	head, err := io.ReadAll(io.LimitReader(body, model.ProgramHead))
	return model.IsProgram(head), err
}

// Image describes an image.
type Image struct {
	Kind Kind `json:"kind"`
	// Index is the digest of the image index, or "" if the reference names a manifest.
	Index    digest.Digest      `json:"index,omitempty"`
	Manifest ocispec.Descriptor `json:"manifest"`
	Layers   []Layer            `json:"layers"`
	// BaseKit is the reference of another kit, if this kit names it in place of a model.
	BaseKit string `json:"baseKit,omitempty"`
}

// Size returns the size of all layers in bytes.
func (i *Image) Size() int64 {
	var sum int64
	for _, l := range i.Layers {
		sum += l.Size
	}
	return sum
}

// Limits of an image.
const (
	// MaxLayers is the highest number of layers. Container runtimes mount fewer, but some tools
	// make a layer of each file.
	MaxLayers = 1024
	// maxTotalSize is the highest size of all layers in bytes. It keeps sums of sizes from
	// overflowing.
	maxTotalSize = 1 << 50
)

// LayerError says what is wrong with a layer.
type LayerError struct {
	// Kind is the kind of the image.
	Kind   Kind
	Layer  digest.Digest
	Reason error
}

// Error implements error.
func (e *LayerError) Error() string { return fmt.Sprintf("layer %s: %v", e.Layer, e.Reason) }

// Unwrap returns the reason.
func (e *LayerError) Unwrap() error { return e.Reason }

// ErrUnsupported means that an image cannot be unpacked into a folder.
var ErrUnsupported = errors.New("Shoal cannot unpack this kind of image") //nolint:staticcheck // a name

// ErrRuntimeLayer is an ErrUnsupported for a layer that container runtimes may still mount, such as
// an encrypted one or one in the format EROFS.
var ErrRuntimeLayer = fmt.Errorf("%w", ErrUnsupported)

// Resolve reads the description of an image in target. From an index it chooses the manifest for
// linux and this machine's architecture, or else the one for amd64, or else the first. The error
// may be ErrUnsupported, a *LayerError, a *model.PathError, or an error of target.
func Resolve(ctx context.Context, target oras.ReadOnlyTarget, reference string) (*Image, error) {
	return ResolveByRules(ctx, target, reference, model.CurrentRules)
}

// ResolveByRules is Resolve for an image that is packed by the given rules. model.Rules1 do not read
// the config of a kit.
func ResolveByRules(ctx context.Context, target oras.ReadOnlyTarget, reference string, rules model.Rules) (*Image, error) {
	desc, err := target.Resolve(ctx, reference)
	if err != nil {
		return nil, err
	}
	var index digest.Digest
	if model.IsIndex(desc.MediaType) {
		index = desc.Digest
		raw, err := fetchManifest(ctx, target, desc)
		if err != nil {
			return nil, fmt.Errorf("image %s: %w", reference, err)
		}
		if desc, err = chooseManifest(raw); err != nil {
			return nil, fmt.Errorf("image %s: index: %w", reference, err)
		}
	}
	if !model.IsManifest(desc.MediaType) || model.IsIndex(desc.MediaType) {
		return nil, fmt.Errorf("image %s: is a %q: %w", reference, desc.MediaType, ErrUnsupported)
	}
	raw, err := fetchManifest(ctx, target, desc)
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", reference, err)
	}
	image, err := ParseManifest(raw)
	if err == nil && image.Kind == KitOps && rules != model.Rules1 {
		err = image.readKitfile(ctx, target, raw)
	}
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", reference, err)
	}
	image.Index = index
	image.Manifest = ocispec.Descriptor{MediaType: desc.MediaType, Digest: desc.Digest, Size: desc.Size}
	return image, nil
}

func fetchManifest(ctx context.Context, target content.Fetcher, desc ocispec.Descriptor) ([]byte, error) {
	if err := digests.Check(desc.Digest); err != nil {
		return nil, err
	}
	if desc.Size < 0 || desc.Size > model.MaxManifest {
		return nil, fmt.Errorf("%s %s has %d bytes, the limit is %d", desc.MediaType, desc.Digest, desc.Size, model.MaxManifest)
	}
	raw, err := content.FetchAll(ctx, target, desc)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", desc.MediaType, desc.Digest, err)
	}
	return raw, nil
}

// chooseManifest returns the manifest in an index that suits this machine best.
func chooseManifest(raw []byte) (ocispec.Descriptor, error) {
	var index ocispec.Index
	if err := stream.UnmarshalJSON(raw, &index, stream.ValuesInManifest); err != nil {
		return ocispec.Descriptor{}, err
	}
	best, rank := ocispec.Descriptor{}, 0
	for _, m := range index.Manifests {
		r := 1
		switch p := m.Platform; {
		case p == nil:
		case p.OS == "unknown": // an attestation, not an image
			continue
		case p.OS == "linux" && p.Architecture == runtime.GOARCH:
			r = 3
		case p.OS == "linux" && p.Architecture == "amd64":
			r = 2
		}
		if r > rank {
			best, rank = m, r
		}
	}
	if rank == 0 {
		return best, errors.New("has no manifest")
	}
	return best, nil
}

// ParseManifest reads and checks the manifest of an image.
func ParseManifest(raw []byte) (*Image, error) {
	if len(raw) > model.MaxManifest {
		return nil, fmt.Errorf("manifest of %d bytes, the limit is %d", len(raw), model.MaxManifest)
	}
	var m ocispec.Manifest
	if err := stream.UnmarshalJSON(raw, &m, stream.ValuesInManifest); err != nil {
		return nil, fmt.Errorf("manifest: %w", err)
	}
	if len(m.Layers) == 0 || len(m.Layers) > MaxLayers {
		return nil, fmt.Errorf("manifest has %d layers, it may have 1 to %d", len(m.Layers), MaxLayers)
	}
	image := &Image{Kind: kindOf(m)}
	if image.Kind == "" {
		return nil, fmt.Errorf("its config is a %.100q: %w", m.Config.MediaType, ErrUnsupported)
	}
	var sum int64
	for _, desc := range m.Layers {
		l, err := image.parseLayer(desc)
		if err != nil {
			return nil, &LayerError{image.Kind, desc.Digest, err}
		}
		if sum += l.Size; sum > maxTotalSize {
			return nil, fmt.Errorf("its layers have more than %d bytes together", int64(maxTotalSize))
		}
		image.Layers = append(image.Layers, l)
	}
	nameFiles(image.Layers)
	var paths []string
	for _, l := range image.Layers {
		if l.Encoding == Raw {
			paths = append(paths, l.Path)
		}
	}
	if len(paths) > 0 {
		if err := model.CheckPaths(paths); err != nil {
			return nil, err
		}
	}
	return image, nil
}

// kindOf recognizes the tool by the media types of the config and of the image. ModelPack was formerly called cnai.
// kindOf returns "" for an unknown kind.
func kindOf(m ocispec.Manifest) Kind {
	isOllama := func(l ocispec.Descriptor) bool { return strings.HasPrefix(l.MediaType, ollamaType) }
	for _, t := range []string{m.ArtifactType, m.Config.MediaType} {
		switch {
		case strings.HasPrefix(t, "application/vnd.cncf.model."), strings.HasPrefix(t, "application/vnd.cnai.model."):
			return ModelPack
		case t == draft.ArtifactType: // its layers are those of ModelPack
			return ModelPack
		case strings.HasPrefix(t, "application/vnd.kitops."):
			return KitOps
		case strings.HasPrefix(t, runnerType):
			return ModelRunner
		case model.IsImageConfig(t) && slices.ContainsFunc(m.Layers, isOllama):
			return Ollama
		case model.IsImageConfig(t):
			return Plain
		}
	}
	unnamed := func(l ocispec.Descriptor) bool { return l.Annotations[ocispec.AnnotationTitle] == "" }
	noTar := func(l ocispec.Descriptor) bool { return !unnamed(l) || !strings.Contains(l.MediaType, ".tar") }
	if !slices.ContainsFunc(m.Layers, unnamed) || m.Config.MediaType == ocispec.MediaTypeEmptyJSON && !slices.ContainsFunc(m.Layers, noTar) {
		return Files
	}
	return ""
}

func (i *Image) parseLayer(desc ocispec.Descriptor) (Layer, error) {
	l := Layer{Digest: desc.Digest, Size: desc.Size, MediaType: desc.MediaType}
	if err := digests.Check(desc.Digest); err != nil {
		return l, err
	}
	if desc.Size < 0 || desc.Size > maxTotalSize {
		return l, fmt.Errorf("size %d is out of range", desc.Size)
	}
	var err error
	if l.Encoding, err = encodingOf(i.Kind, desc); err != nil {
		return l, err
	}
	if l.Encoding == Raw {
		if l.Path = pathOf(desc); l.Path == "" && defaultName(l.MediaType) == "" {
			return l, errors.New("is a file without a name: it has no annotation org.cncf.model.filepath or org.opencontainers.image.title")
		}
		l.ExecuteBit = hasExecuteBit(desc)
	}
	return l, nil
}

// unpackAnnotation is "true" for a layer that oras made from a folder. Other layers of oras are
// files, even if their media type is that of a tar.
const unpackAnnotation = "io.deis.oras.content.unpack"

// encodingOf returns the encoding of a layer, based on its media type and annotations.
func encodingOf(kind Kind, desc ocispec.Descriptor) (Encoding, error) {
	if kind == Files && desc.Annotations[ocispec.AnnotationTitle] != "" {
		if desc.Annotations[unpackAnnotation] == "true" {
			return TarGzip, nil
		}
		return Raw, nil
	}
	base, _, err := mime.ParseMediaType(desc.MediaType)
	if err != nil {
		return "", fmt.Errorf("media type %.100q: %w", desc.MediaType, err)
	}
	switch {
	case model.IsForeignLayer(base):
		return "", fmt.Errorf("is a %q, which registries do not hold: %w", base, ErrRuntimeLayer)
	case strings.HasSuffix(base, ".tar+gzip"), strings.HasSuffix(base, ".tar.gzip"), strings.HasSuffix(base, ".tar.gz"):
		return TarGzip, nil
	case strings.HasSuffix(base, ".tar+zstd"), strings.HasSuffix(base, ".tar.zstd"):
		return TarZstd, nil
	case strings.HasSuffix(base, ".tar"):
		return Tar, nil
	case kind == Ollama && defaultName(base) == "":
		return "", fmt.Errorf("is a %.100q, which only Ollama can load; choose a tag in the GGUF format: %w", base, ErrUnsupported)
	case kind == Ollama, kind == KitOps && strings.HasSuffix(base, ".raw"):
		return Raw, nil
	case kind == ModelRunner, kind == ModelPack && (strings.HasSuffix(base, ".raw") || strings.Contains(base, ".weight.v1.")):
		return Raw, nil
	case strings.Contains(base, ".image.layer."), strings.Contains(base, ".rootfs."), strings.Contains(base, "erofs"):
		return "", fmt.Errorf("is a %.100q: %w", base, ErrRuntimeLayer)
	}
	return "", fmt.Errorf("is a %.100q: %w", base, ErrUnsupported)
}

// pathOf returns the path of the file in a raw layer, or "". Each tool has an annotation for it.
func pathOf(desc ocispec.Descriptor) string {
	keys := []string{"org.cncf.model.filepath", "org.cnai.model.filepath", ocispec.AnnotationTitle}
	for _, key := range keys {
		if p := desc.Annotations[key]; p != "" {
			return p
		}
	}
	return ""
}

// hasExecuteBit reports whether the annotations of a raw layer give its file an executable mode.
func hasExecuteBit(desc ocispec.Descriptor) bool {
	for _, key := range []string{model.AnnotationFileMetadata, "org.cnai.model.file.metadata+json"} {
		var metadata struct {
			Mode uint32 `json:"mode"`
		}
		if json.Unmarshal([]byte(desc.Annotations[key]), &metadata) == nil {
			return metadata.Mode&0o111 != 0
		}
	}
	return false
}
