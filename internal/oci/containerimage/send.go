package containerimage

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"path"

	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content/memory"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote"
)

// WriteTar writes the image as a tar with an OCI layout. Tools such as ctr import it under the given reference.
func (im Image) WriteTar(out io.Writer, reference string) error {
	blobs, err := im.blobs()
	if err != nil {
		return err
	}
	_, err = writeLayout(out, reference, blobs)
	return err
}

// WriteTar writes the images of all platforms, as Image.WriteTar does. It returns the index.
func (x Index) WriteTar(out io.Writer, reference string) (ocispec.Descriptor, error) {
	blobs, err := x.blobs()
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	return writeLayout(out, reference, blobs)
}

// writeLayout writes blobs. The last one gets the reference.
func writeLayout(out io.Writer, reference string, blobs []blob) (ocispec.Descriptor, error) {
	root := blobs[len(blobs)-1].Descriptor
	named := root
	named.Annotations = map[string]string{"io.containerd.image.name": reference, ocispec.AnnotationRefName: reference}
	index, err := newJSON(ocispec.MediaTypeImageIndex, ocispec.Index{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{named},
	})
	if err != nil {
		return root, err
	}
	w := tar.NewWriter(out)
	if err := writeTar(w, ocispec.ImageLayoutFile, 0o644, []byte(`{"imageLayoutVersion":"1.0.0"}`)); err != nil {
		return root, err
	}
	if err := writeTar(w, ocispec.ImageIndexFile, 0o644, index.content); err != nil {
		return root, err
	}
	written := map[string]bool{}
	for _, b := range blobs {
		name := path.Join(ocispec.ImageBlobsDir, b.Digest.Algorithm().String(), b.Digest.Encoded())
		if written[name] { // platforms can share layers
			continue
		}
		written[name] = true
		if err := writeTar(w, name, 0o644, b.content); err != nil {
			return root, err
		}
	}
	return root, w.Close()
}

// Push pushes the image to a repository, with the tag in the repository's reference. It returns the manifest and the
// size of all blobs.
func (im Image) Push(ctx context.Context, to *remote.Repository) (root ocispec.Descriptor, size int64, err error) {
	blobs, err := im.blobs()
	if err != nil {
		return root, 0, err
	}
	return push(ctx, to, blobs)
}

// Push pushes the images of all platforms, as Image.Push does.
func (x Index) Push(ctx context.Context, to *remote.Repository) (root ocispec.Descriptor, size int64, err error) {
	blobs, err := x.blobs()
	if err != nil {
		return root, 0, err
	}
	return push(ctx, to, blobs)
}

func push(ctx context.Context, to *remote.Repository, blobs []blob) (root ocispec.Descriptor, size int64, err error) {
	store := memory.New()
	for _, b := range blobs {
		size += b.Size
		if err := store.Push(ctx, b.Descriptor, bytes.NewReader(b.content)); err != nil && !errors.Is(err, errdef.ErrAlreadyExists) {
			return root, 0, err
		}
	}
	root = blobs[len(blobs)-1].Descriptor
	if err := store.Tag(ctx, root, to.Reference.Reference); err != nil {
		return root, 0, err
	}
	_, err = oras.Copy(ctx, store, to.Reference.Reference, to, to.Reference.Reference, oras.DefaultCopyOptions)
	return root, size, err
}
