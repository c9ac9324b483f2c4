package model

import (
	"bytes"
	"encoding/json"
	"path"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// fileMetadata is the value of AnnotationFileMetadata (CNCF ModelPack spec, FileMetadata).
type fileMetadata struct {
	Name     string `json:"name"`
	Mode     uint32 `json:"mode"`
	UID      uint32 `json:"uid"`
	GID      uint32 `json:"gid"`
	Size     int64  `json:"size"`
	ModTime  string `json:"mtime"`
	Typeflag byte   `json:"typeflag"`
}

func metadataOf(m TarFile) fileMetadata {
	return fileMetadata{Name: path.Base(m.Path), Mode: uint32(m.Mode()), Size: m.Size, ModTime: "1970-01-01T00:00:00Z", Typeflag: '0'}
}

// Document is a manifest, a config or a file table, with its descriptor.
type Document struct {
	Desc ocispec.Descriptor
	Raw  []byte
}

func newDocument(mediaType string, v any) (Document, error) {
	raw, err := marshalJSON(v)
	if err != nil {
		return Document{}, err
	}
	return documentOf(mediaType, raw), nil
}

func documentOf(mediaType string, raw []byte) Document {
	return Document{
		Desc: ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))},
		Raw:  raw,
	}
}

// Documents are all parts of an image except its layers and hash layers. They are pushed in the order of the fields, so
// that each one comes after what it refers to.
type Documents struct {
	Table Document
	// Configs are the configs of all manifests.
	Configs []Document
	// Manifests are those for linux/amd64 and linux/arm64, and the one with the metadata.
	Manifests []Document
	Index     Document
	// ModelPack is a CNCF ModelPack manifest that lists the same layers. Its config is the last element of Configs.
	ModelPack Document
}

// DescribeImage makes the documents of an image. They depend only on the layers, so an image that
// is packed again somewhere else has the same digests.
func DescribeImage(layers []Layer) (*Documents, error) {
	raw, err := marshalTable(layers)
	if err != nil {
		return nil, err
	}
	table := documentOf(MediaTypeFileTable, raw)
	descs, err := layerDescriptors(layers)
	if err != nil {
		return nil, err
	}
	d := &Documents{Table: table}
	format := formatOf(layers)
	index := ocispec.Index{
		Versioned:   specs.Versioned{SchemaVersion: 2},
		MediaType:   ocispec.MediaTypeImageIndex,
		Annotations: map[string]string{AnnotationFormat: format},
	}
	for _, arch := range []string{"amd64", "arm64"} {
		// The manifest names the file table, so its digest also pins the files and the piece hashes.
		annotations := map[string]string{
			AnnotationFormat:        format,
			AnnotationFileTable:     table.Desc.Digest.String(),
			AnnotationFileTableSize: strconv.FormatInt(table.Desc.Size, 10),
		}
		config := ocispec.Image{
			Platform: ocispec.Platform{OS: "linux", Architecture: arch},
			Config:   ocispec.ImageConfig{Labels: map[string]string{AnnotationFormat: format}},
			RootFS:   ocispec.RootFS{Type: "layers"},
		}
		for _, l := range layers {
			config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, l.Digest)
		}
		if err := d.addManifest(&index, config, descs, annotations, nil); err != nil {
			return nil, err
		}
	}
	metadata := ocispec.Image{
		Platform: ocispec.Platform{OS: "unknown", Architecture: "unknown"},
		RootFS:   ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{}},
	}
	attests := map[string]string{annotationReferenceType: attestation, annotationReferenceDigest: d.Manifests[0].Desc.Digest.String()}
	if err := d.addManifest(&index, metadata, metadataLayers(layers, table.Desc), nil, attests); err != nil {
		return nil, err
	}
	if d.Index, err = newDocument(ocispec.MediaTypeImageIndex, index); err != nil {
		return nil, err
	}
	modelPackConfig, modelPack, err := modelPackManifest(layers, descs, Metadata{})
	d.Configs, d.ModelPack = append(d.Configs, modelPackConfig), modelPack
	return d, err
}

// SetMetadata writes the metadata into the ModelPack config. The other documents stay as they are. layers are those of
// DescribeImage.
func (d *Documents) SetMetadata(layers []Layer, metadata Metadata) error {
	descs, err := layerDescriptors(layers)
	if err == nil {
		d.Configs[len(d.Configs)-1], d.ModelPack, err = modelPackManifest(layers, descs, metadata)
	}
	return err
}

// addManifest adds a manifest and its config to d and to index. annotations are those of the
// manifest, inIndex those of its entry in the index.
func (d *Documents) addManifest(index *ocispec.Index, config ocispec.Image, layers []ocispec.Descriptor, annotations, inIndex map[string]string) error {
	c, err := newDocument(ocispec.MediaTypeImageConfig, config)
	if err != nil {
		return err
	}
	manifest, err := newDocument(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned:   specs.Versioned{SchemaVersion: 2},
		MediaType:   ocispec.MediaTypeImageManifest,
		Config:      c.Desc,
		Layers:      layers,
		Annotations: annotations,
	})
	if err != nil {
		return err
	}
	desc := manifest.Desc
	desc.Platform, desc.Annotations = &config.Platform, inIndex
	d.Configs = append(d.Configs, c)
	d.Manifests = append(d.Manifests, manifest)
	index.Manifests = append(index.Manifests, desc)
	return nil
}

// metadataLayers returns the layers of the metadata manifest: the file table, and the hash layer of
// each layer. Because a manifest lists them, registries keep these blobs and other tools copy them.
// Later versions of Shoal may add blobs. Readers look for the media types that they know and ignore
// the others.
func metadataLayers(layers []Layer, table ocispec.Descriptor) []ocispec.Descriptor {
	blobs := []ocispec.Descriptor{table}
	for _, l := range layers {
		blobs = append(blobs, l.HashesDescriptor())
	}
	return blobs
}

func layerDescriptors(layers []Layer) ([]ocispec.Descriptor, error) {
	descs := make([]ocispec.Descriptor, len(layers))
	for i, l := range layers {
		annotations := map[string]string{AnnotationRoot: l.Root.String()}
		if len(l.Files) == 1 {
			metadata, err := marshalJSON(metadataOf(l.Files[0]))
			if err != nil {
				return nil, err
			}
			annotations[AnnotationFilePath] = l.Files[0].Path
			annotations[AnnotationFileMetadata] = string(metadata)
		}
		descs[i] = ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: l.Digest, Size: l.Size, Annotations: annotations}
	}
	return descs, nil
}

// modelPackConfig is a config of the CNCF ModelPack spec (v0.0.7, which uses the spelling "diffIds"). It has neither a
// name nor a date, so that equal layers give equal digests.
type modelPackConfig struct {
	Descriptor struct {
		Family   string   `json:"family,omitempty"`
		Licenses []string `json:"licenses,omitempty"`
	} `json:"descriptor"`
	Config struct {
		Architecture string `json:"architecture,omitempty"`
		Format       string `json:"format,omitempty"`
		ParamSize    string `json:"paramSize,omitempty"`
		Precision    string `json:"precision,omitempty"`
		Quantization string `json:"quantization,omitempty"`
	} `json:"config"`
	ModelFS struct {
		Type    string          `json:"type"`
		DiffIDs []digest.Digest `json:"diffIds"`
	} `json:"modelfs"`
}

func modelPackManifest(layers []Layer, descs []ocispec.Descriptor, m Metadata) (config, manifest Document, err error) {
	var c modelPackConfig
	c.Descriptor.Family, c.Descriptor.Licenses = m.Family, m.Licenses
	c.Config.Architecture, c.Config.ParamSize = m.Architecture, m.ParamSize()
	c.Config.Precision, c.Config.Quantization = m.Precision, m.Quantization
	c.ModelFS.Type = "layers"
	blobs := make([]ocispec.Descriptor, len(descs))
	for i, desc := range descs {
		c.ModelFS.DiffIDs = append(c.ModelFS.DiffIDs, desc.Digest)
		kind, format := modelPackKind(layers[i])
		if c.Config.Format == "" {
			c.Config.Format = format
		}
		desc.MediaType = "application/vnd.cncf.model." + kind + ".v1.tar"
		blobs[i] = desc
	}
	if config, err = newDocument(mediaTypeModelPackConfig, c); err != nil {
		return config, manifest, err
	}
	manifest, err = newDocument(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned:    specs.Versioned{SchemaVersion: 2},
		MediaType:    ocispec.MediaTypeImageManifest,
		ArtifactType: mediaTypeModelPackManifest,
		Config:       config.Desc,
		Layers:       blobs,
	})
	return config, manifest, err
}

// modelPackKind returns a layer's kind as in the ModelPack spec, and the format of the weights if the file extension
// identifies it.
func modelPackKind(l Layer) (kind, format string) {
	if len(l.Files) > 1 {
		return "weight.config", ""
	}
	switch ext := strings.ToLower(path.Ext(l.Files[0].Path)); ext {
	case ".safetensors", ".gguf", ".onnx":
		return "weight", ext[1:]
	case ".md", ".txt", ".pdf":
		return "doc", ""
	case ".py", ".sh", ".ipynb":
		return "code", ""
	case ".json", ".yaml", ".yml", ".jinja", ".model":
		return "weight.config", ""
	default:
		return "weight", ""
	}
}

// marshalJSON is json.Marshal without HTML escaping. The digests of manifests and file tables
// depend on the exact bytes, so this encoding is part of format 1.
func marshalJSON(v any) ([]byte, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), nil
}
