package publish

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
)

// pullOrdinary pulls an ordinary image into dir. It receives all layers, and unpacks them
// afterwards.
func (p *puller) pullOrdinary(ctx context.Context, dir string) error {
	blobs := filepath.Join(p.dir, "blobs")
	if err := os.MkdirAll(blobs, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(blobs)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := p.pullBlobs(ctx, root); err != nil {
		return err
	}
	// An earlier Pull may have been interrupted in the middle of a file.
	if err := errors.Join(disk.RemoveTree(dir), os.Mkdir(dir, 0o755)); err != nil {
		return err
	}
	free, err := disk.Free(dir)
	if err != nil {
		return err
	}
	err = ordinary.Unpack(ctx, dir, p.ordinary, func(l ordinary.Layer) (io.ReadCloser, error) {
		return root.Open(l.Digest.Encoded())
	}, ordinary.Options{
		MaxBytes:   max(1, free),
		Link:       func(l ordinary.Layer) string { return filepath.Join(blobs, l.Digest.Encoded()) },
		CheckChmod: p.checkChmod,
	})
	if err != nil {
		return err
	}
	return filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() { // Unpack makes folders read-only, because the peers need it
			return errors.Join(p.checkChmod(os.Chmod(name, 0o755)), disk.SyncDir(name))
		}
		info, err := e.Info()
		if err != nil || !info.Mode().IsRegular() {
			return err
		}
		p.result.Files++
		p.result.Size += info.Size()
		return disk.SyncFile(name)
	})
}

// pullBlobs writes each layer to a file below root that is named by its digest.
func (p *puller) pullBlobs(ctx context.Context, root *os.Root) error {
	var layers []ordinary.Layer
	var sizes []int64
	seen := map[digest.Digest]bool{}
	total := int64(0)
	for _, l := range p.ordinary.Layers {
		if !seen[l.Digest] {
			seen[l.Digest] = true
			layers, sizes = append(layers, l), append(sizes, l.Size)
			total += l.Size
		}
	}
	return p.pullEach(ctx, sizes, func(ctx context.Context, i int) (int64, error) {
		l := layers[i]
		desc := ocispec.Descriptor{Digest: l.Digest, Size: l.Size, Annotations: map[string]string{ocispec.AnnotationTitle: l.Path}}
		saved, err := p.pullBlob(ctx, root, desc, Progress{Layer: i, Layers: len(layers), Name: blobName(desc), Total: total})
		if err != nil {
			err = p.layerError(l.Digest, saved, err)
		}
		return saved, err
	}, func(i int) error { return root.Remove(layers[i].Digest.Encoded()) })
}

func (p *puller) pullBlob(ctx context.Context, root *os.Root, desc ocispec.Descriptor, progress Progress) (saved int64, err error) {
	name := desc.Digest.Encoded()
	var old io.Reader
	if f, err := root.Open(name); err == nil {
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return 0, err
		}
		old, saved = f, min(info.Size(), desc.Size)
	}
	r := p.openBlob(desc, old, saved, progress)
	defer r.close()
	if err := p.writeFile(ctx, root, model.TarFile{Path: name, Size: desc.Size}, saved, r, r.sum); err != nil {
		return saved, err
	}
	return saved, r.verifyDigest()
}
