package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
)

// copyBuffer is the size of the buffers for reading, in bytes.
const copyBuffer = 1 << 20

// pullLayers writes the files of a model image to dir.
func (p *puller) pullLayers(ctx context.Context, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	layers := p.result.Image.Layers
	if err := removeStrays(root, layers); err != nil {
		return err
	}
	dirs, err := makeDirs(root, layers)
	if err != nil {
		return err
	}
	err = p.pullEach(ctx, layerSizes(layers),
		func(ctx context.Context, i int) (int64, error) {
			saved, err := p.pullLayer(ctx, root, i)
			if err != nil {
				err = p.layerError(layers[i].Digest, saved, err)
			}
			return saved, err
		},
		func(i int) error {
			for _, m := range layers[i].Files {
				if err := root.Remove(filepath.FromSlash(m.Path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
					return err
				}
			}
			return nil
		})
	if err != nil {
		return err
	}
	for _, name := range dirs {
		if err := disk.SyncDir(filepath.Join(dir, filepath.FromSlash(name))); err != nil {
			return err
		}
	}
	return nil
}

func layerSizes(layers []model.Layer) []int64 {
	sizes := make([]int64, len(layers))
	for i, l := range layers {
		sizes[i] = l.Size
	}
	return sizes
}

// removeStrays deletes the files that no earlier Pull of these layers can have written. Nothing would verify them.
func removeStrays(root *os.Root, layers []model.Layer) error {
	sizes := map[string]int64{}
	for _, l := range layers {
		for _, m := range l.Files {
			sizes[m.Path] = m.Size
		}
	}
	return fs.WalkDir(root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if size, known := sizes[name]; err != nil || known && e.Type().IsRegular() && info.Size() <= size {
			return err
		}
		return root.Remove(filepath.FromSlash(name))
	})
}

// makeDirs creates the directories of all files. It returns them, with the root.
func makeDirs(root *os.Root, layers []model.Layer) ([]string, error) {
	dirs := []string{"."}
	seen := map[string]bool{".": true}
	for _, l := range layers {
		for _, m := range l.Files {
			if err := root.MkdirAll(filepath.FromSlash(path.Dir(m.Path)), 0o755); err != nil {
				return nil, err
			}
			for dir := path.Dir(m.Path); !seen[dir]; dir = path.Dir(dir) {
				seen[dir] = true
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs, nil
}

// pullLayer reads the tar of a layer and writes its files. The file table says where each file begins. The headers of
// the tar are only checked against the file table.
func (p *puller) pullLayer(ctx context.Context, root *os.Root, i int) (saved int64, err error) {
	l := p.result.Image.Layers[i]
	saved = countSavedBytes(root, l)
	old := &savedReader{root: root, layer: l}
	defer old.close()
	r := p.openBlob(ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: l.Digest, Size: l.Size}, old, saved, p.layerProgress(i))
	defer r.close()
	for m, file := range l.Files {
		if err := checkSkeleton(ctx, r, l, m); err != nil {
			return saved, err
		}
		have := min(max(saved-file.Offset, 0), file.Size)
		content := digest.SHA256.Digester()
		if err := p.writeFile(ctx, root, file, have, r, twinHashes{r.sum, content.Hash()}); err != nil {
			return saved, fmt.Errorf("file %q: %w", file.Path, err)
		}
		if sum := content.Digest(); sum != file.SHA256 {
			return saved, fmt.Errorf("file %q: %w: they are %s, the file table says %s", file.Path, errDamaged, sum, file.SHA256)
		}
	}
	if err := checkSkeleton(ctx, r, l, len(l.Files)); err != nil {
		return saved, err
	}
	return saved, r.verifyDigest()
}

func (p *puller) layerProgress(i int) Progress {
	image := p.result.Image
	return Progress{Layer: i, Layers: len(image.Layers), Name: layerName(image.Layers[i]), Size: image.Layers[i].Size, Total: image.Size()}
}

// checkSkeleton compares the bytes of the tar before file i with those that follow from the file
// table.
func checkSkeleton(ctx context.Context, r *blobReader, l model.Layer, i int) error {
	offset, want := l.SkeletonBefore(i)
	var got bytes.Buffer
	if err := r.copyTo(ctx, int64(len(want)), &got, r.sum); err != nil {
		return err
	}
	for n, b := range got.Bytes() {
		if b != want[n] {
			return fmt.Errorf("%w: %w", errDamaged, &model.SkeletonError{Layer: l.Digest, Offset: offset + int64(n)})
		}
	}
	return nil
}

// countSavedBytes returns how many bytes at the beginning of a layer can be computed from the files
// below root, which an earlier Pull has written.
func countSavedBytes(root *os.Root, l model.Layer) int64 {
	saved := int64(0)
	for _, m := range l.Files {
		info, err := root.Lstat(filepath.FromSlash(m.Path))
		if err != nil || !info.Mode().IsRegular() || info.Size() == 0 && m.Size > 0 {
			break
		}
		saved = m.Offset + min(info.Size(), m.Size)
		if info.Size() < m.Size {
			break
		}
	}
	return saved
}

// savedReader returns the beginning of a layer's tar from the files below root.
type savedReader struct {
	root  *os.Root
	layer model.Layer

	next    int       // the file whose headers or content come next
	content bool      // the headers were read, the content comes next
	run     io.Reader // the current headers or content
	file    *os.File  // the open file, if any
}

// Read implements io.Reader.
func (r *savedReader) Read(b []byte) (int, error) {
	for {
		if r.run != nil {
			if n, err := r.run.Read(b); n > 0 || err != io.EOF {
				return n, err
			}
		}
		r.close()
		if !r.content {
			_, skeleton := r.layer.SkeletonBefore(r.next)
			r.run, r.content = bytes.NewReader(skeleton), true
			continue
		}
		if r.next == len(r.layer.Files) {
			return 0, io.EOF
		}
		f, err := r.root.Open(filepath.FromSlash(r.layer.Files[r.next].Path))
		if err != nil {
			return 0, err
		}
		r.run, r.file, r.content = f, f, false
		r.next++
	}
}

func (r *savedReader) close() {
	if r.file != nil {
		r.file.Close()
		r.file = nil
	}
}
