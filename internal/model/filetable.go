package model

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/stream"
)

func tableDescriptor(annotations map[string]string) (ocispec.Descriptor, error) {
	desc := ocispec.Descriptor{
		MediaType: MediaTypeFileTable,
		Digest:    digest.Digest(annotations[AnnotationFileTable]),
	}
	if err := digests.Check(desc.Digest); err != nil {
		return desc, fmt.Errorf("annotation %s: %w", AnnotationFileTable, err)
	}
	size, err := strconv.ParseInt(annotations[AnnotationFileTableSize], 10, 64)
	if err != nil || size < 0 {
		return desc, fmt.Errorf("annotation %s: %q is not a size", AnnotationFileTableSize, annotations[AnnotationFileTableSize])
	}
	if size > MaxTable {
		return desc, fmt.Errorf("its file table has %d bytes, the limit is %d", size, MaxTable)
	}
	desc.Size = size
	return desc, nil
}

// checkTableSize returns an error if the file table of planned layers will be too large.
func checkTableSize(layers []Layer, groups [][]File) error {
	size, err := plannedTableSize(layers, groups)
	if err == nil && size > MaxTable {
		err = fmt.Errorf("the model has too many files: its file table would have %d bytes, "+
			"the limit is %d: exclude files, or put small files into an archive", size, MaxTable)
	}
	return err
}

// plannedTableSize returns the size that the file table will have. It does not depend on the
// content of the files, because all digests have the same length.
func plannedTableSize(layers []Layer, groups [][]File) (int, error) {
	anyDigest := digest.FromString("")
	layers = slices.Clone(layers)
	for i := range layers {
		layers[i].Digest, layers[i].Hashes = anyDigest, anyDigest
	}
	size := 0
	err := encodeTable(layers, func(i, k int) TarFile {
		m := layers[i].Files[k]
		m.SHA256 = anyDigest
		if sum := groups[i][k].Checksum; !groups[i][k].CheckOnly && !strings.HasPrefix(sum, "sha256:") {
			m.SourceChecksum = sum
		}
		return m
	}, func(part []byte) { size += len(part) })
	return size, err
}

// marshalTable returns the bytes of marshalJSON(layers), without buffers that grow to several times
// their size.
func marshalTable(layers []Layer) ([]byte, error) {
	file := func(i, k int) TarFile { return layers[i].Files[k] }
	size := 0
	if err := encodeTable(layers, file, func(part []byte) { size += len(part) }); err != nil {
		return nil, err
	}
	raw := make([]byte, 0, size)
	err := encodeTable(layers, file, func(part []byte) { raw = append(raw, part...) })
	return raw, err
}

// encodeTable passes the file table to write, file by file. file returns file k of layer i.
func encodeTable(layers []Layer, file func(i, k int) TarFile, write func([]byte)) error {
	comma, endOfLayer := []byte(","), []byte("]}")
	write([]byte("["))
	for i, l := range layers {
		l.Files = []TarFile{} // the last field
		raw, err := marshalJSON(l)
		if err != nil {
			return err
		}
		if i > 0 {
			write(comma)
		}
		write(bytes.TrimSuffix(raw, endOfLayer))
		for k := range layers[i].Files {
			if raw, err = marshalJSON(file(i, k)); err != nil {
				return err
			}
			if k > 0 {
				write(comma)
			}
			write(raw)
		}
		write(endOfLayer)
	}
	write([]byte("]"))
	return nil
}

// ParseFileTable reads a file table. It checks each layer, and that the files of all layers can exist together in one
// folder.
func ParseFileTable(raw []byte) ([]Layer, error) {
	if len(raw) > MaxTable {
		return nil, fmt.Errorf("has %d bytes, the limit is %d", len(raw), MaxTable)
	}
	var layers []Layer
	if err := stream.UnmarshalJSON(raw, &layers, MaxTable/64); err != nil { // a sha256 alone has 64 bytes
		return nil, err
	}
	if len(layers) == 0 || len(layers) > MaxLayers {
		return nil, fmt.Errorf("has %d layers, it may have 1 to %d", len(layers), MaxLayers)
	}
	var paths []string
	for _, l := range layers {
		if err := l.Validate(); err != nil {
			return nil, err
		}
		for _, m := range l.Files {
			paths = append(paths, m.Path)
		}
	}
	if err := CheckPaths(paths); err != nil {
		return nil, err
	}
	return layers, nil
}

// checkLayers checks that the manifest and its annotations agree with the file table.
func checkLayers(descs []ocispec.Descriptor, layers []Layer) error {
	if len(descs) != len(layers) {
		return fmt.Errorf("the manifest has %d layers, and its file table has %d", len(descs), len(layers))
	}
	for i, desc := range descs {
		if err := CheckLayerDescriptor(desc, layers[i]); err != nil {
			return &LayerError{desc.Digest, err}
		}
	}
	return nil
}

// CheckLayerDescriptor checks that a layer's entry in the manifest, with its annotations, agrees
// with l, the layer's entry in the file table.
func CheckLayerDescriptor(desc ocispec.Descriptor, l Layer) error {
	switch {
	case desc.MediaType != ocispec.MediaTypeImageLayer:
		return fmt.Errorf("is a %q, not an uncompressed tar", desc.MediaType)
	case desc.Digest != l.Digest:
		return fmt.Errorf("the file table has %s in its place", l.Digest)
	case desc.Size != l.Size:
		return fmt.Errorf("the manifest says %d bytes, the file table %d", desc.Size, l.Size)
	case desc.Annotations[AnnotationRoot] != l.Root.String():
		return fmt.Errorf("annotation %s is %q, the file table has %s", AnnotationRoot, desc.Annotations[AnnotationRoot], l.Root)
	}
	path, hasPath := desc.Annotations[AnnotationFilePath]
	metadata, hasMetadata := desc.Annotations[AnnotationFileMetadata]
	if len(l.Files) > 1 {
		if hasPath || hasMetadata {
			return fmt.Errorf("is annotated as one file and holds %d", len(l.Files))
		}
		return nil
	}
	file := l.Files[0]
	if hasPath && path != file.Path {
		return fmt.Errorf("annotation %s is %q, the file table has %q", AnnotationFilePath, path, file.Path)
	}
	if !hasMetadata {
		return nil
	}
	var got fileMetadata
	if err := json.Unmarshal([]byte(metadata), &got); err != nil {
		return fmt.Errorf("annotation %s: %w", AnnotationFileMetadata, err)
	}
	if want := metadataOf(file); got != want {
		return fmt.Errorf("annotation %s describes another file than the file table", AnnotationFileMetadata)
	}
	return nil
}
