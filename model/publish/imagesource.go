package publish

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/ordinary"
)

// ImageSource is a Source for the files in an image of another tool. Files in tars are read twice:
// List reads them to verify the layers and to compute the files' checksums, and Pack reads them
// again.
type ImageSource struct {
	from     ImageReader
	revision digest.Digest
	image    *ordinary.Image

	mu          sync.Mutex
	files       map[string]imageFile
	memoryUsed  int64                     // bytes of the files that are kept in memory
	idleCursors map[digest.Digest]*cursor // by compressed layer
}

// imageFile says where a file is in the image.
type imageFile struct {
	layer  ordinary.Layer
	offset int64 // in the decompressed layer
	size   int64
	sum    digest.Digest
	// content is the content of a small file that is kept in memory, or nil.
	content []byte
}

// Small files of tars are kept in memory, because reading one again would require reading its layer
// up to that file.
const (
	maxFileInMemory = 16 << 20
	maxMemory       = 64 << 20
)

// OpenImageSource returns the files of an image. It returns nil, nil if containerd can mount the image: such an image
// is copied, not packed. It returns an error if the image cannot be read as a set of files.
func OpenImageSource(ctx context.Context, from ImageReader, reference string) (*ImageSource, error) {
	root, err := from.Resolve(ctx, reference)
	if err != nil {
		return nil, err
	}
	image, err := ordinary.Resolve(ctx, from, root.Digest.String())
	if wrong, ok := errors.AsType[*ordinary.LayerError](err); ok && wrong.Kind == ordinary.Plain {
		return nil, nil // containerd may support layers that Unpack does not
	}
	if errors.Is(err, ordinary.ErrUnsupported) {
		return nil, fmt.Errorf("%w: it is neither an image that Kubernetes can mount, nor one that consists of named files", err)
	}
	if err != nil || image.Kind == ordinary.Plain {
		return nil, err
	}
	return &ImageSource{from: from, revision: root.Digest, image: image, idleCursors: map[digest.Digest]*cursor{}}, nil
}

// String names the image.
func (a *ImageSource) String() string { return "image " + a.Revision() }

// Revision returns the digest of the image.
func (a *ImageSource) Revision() string { return a.revision.String() }

// Sequential reports whether the files should be read one after another, in the order of their
// paths.
func (a *ImageSource) Sequential() bool {
	return slices.ContainsFunc(a.image.Layers, func(l ordinary.Layer) bool { return isCompressed(l) })
}

func isCompressed(l ordinary.Layer) bool {
	return l.Encoding != ordinary.Raw && l.Encoding != ordinary.Tar
}

// Close closes the layers that are still open.
func (a *ImageSource) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.idleCursors {
		c.close()
	}
	clear(a.idleCursors)
}

// List implements Source.
func (a *ImageSource) List(ctx context.Context) ([]model.File, error) {
	a.files, a.memoryUsed = map[string]imageFile{}, 0
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(parallelOr(0))
	for _, l := range a.image.Layers {
		if l.Encoding == ordinary.Raw {
			if err := a.addFile(l.Path, imageFile{layer: l, size: l.Size, sum: l.Digest}); err != nil {
				return nil, errors.Join(err, group.Wait())
			}
			continue
		}
		group.Go(func() error {
			if err := a.scanLayer(groupCtx, l); err != nil {
				return fmt.Errorf("layer %s: %w", l.Digest, err)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	files := make([]model.File, 0, len(a.files))
	for name, f := range a.files {
		files = append(files, model.File{Path: name, Size: f.size, Checksum: f.sum.String(), Revision: f.layer.Digest.String()})
	}
	return files, nil
}

func (a *ImageSource) addFile(name string, f imageFile) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, there := a.files[name]; there {
		return fmt.Errorf("file %q comes twice", name)
	}
	if len(a.files) == maxFiles {
		return fmt.Errorf("it has more than %d files", maxFiles)
	}
	a.files[name] = f
	return nil
}

// keepInMemory reports whether there is room to keep a file in memory, and reserves it.
func (a *ImageSource) keepInMemory(size int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if size > maxFileInMemory || a.memoryUsed+size > maxMemory {
		return false
	}
	a.memoryUsed += size
	return true
}

// scanLayer reads the tar of a layer, adds its files, and verifies the digest of the layer.
func (a *ImageSource) scanLayer(ctx context.Context, l ordinary.Layer) error {
	blob, err := a.from.OpenRange(ctx, descriptorOf(l), 0, l.Size)
	if err != nil {
		return err
	}
	defer blob.Close()
	whole := sha256.New()
	body := io.TeeReader(blob, whole)
	plain, closePlain, err := ordinary.Decompress(body, l.Encoding)
	if err != nil {
		return err
	}
	defer closePlain()
	counted := &countingReader{r: plain}
	buf := make([]byte, copyBuffer)
	if err := a.scanTar(l, counted, buf); err != nil {
		return err
	}
	for _, rest := range []io.Reader{plain, body} { // the digest includes what follows the tar
		if _, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{rest}, buf); err != nil {
			return err
		}
	}
	if got := digest.NewDigest(digest.SHA256, whole); got != l.Digest {
		return fmt.Errorf("the bytes that arrived are %s", got)
	}
	return nil
}

func (a *ImageSource) scanTar(l ordinary.Layer, r *countingReader, buf []byte) error {
	archive := tar.NewReader(r)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("tar: %w", err)
		}
		switch h.Typeflag {
		case tar.TypeReg:
		case tar.TypeDir, tar.TypeXGlobalHeader:
			continue
		default:
			return fmt.Errorf("%q is a link or a special file: replace it by a copy of the file, and push the image again", h.Name)
		}
		f := imageFile{layer: l, offset: r.n, size: h.Size}
		sum := digest.SHA256.Digester()
		into := io.Writer(sum.Hash())
		var content *bytes.Buffer
		if a.keepInMemory(h.Size) {
			content = bytes.NewBuffer(make([]byte, 0, h.Size))
			into = io.MultiWriter(into, content)
		}
		if err := copyExactly(into, archive, h.Size, buf); err != nil {
			return fmt.Errorf("%q: %w", h.Name, err)
		}
		if f.sum = sum.Digest(); content != nil {
			f.content = content.Bytes()
		}
		if err := a.addFile(path.Clean(h.Name), f); err != nil {
			return err
		}
	}
}

func descriptorOf(l ordinary.Layer) ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: l.MediaType, Digest: l.Digest, Size: l.Size}
}

// countingReader counts the bytes that were read.
type countingReader struct {
	r io.Reader
	n int64
}

// Read implements io.Reader.
func (c *countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.n += int64(n)
	return n, err
}

// Open implements Source.
func (a *ImageSource) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	a.mu.Lock()
	f, ok := a.files[name]
	a.mu.Unlock()
	switch {
	case !ok || offset < 0 || offset > f.size:
		return nil, fmt.Errorf("file %q was not listed with %d bytes", name, offset)
	case f.content != nil:
		return io.NopCloser(bytes.NewReader(f.content[offset:])), nil
	case isCompressed(f.layer):
		return a.openCompressed(ctx, f.layer, f.offset+offset, f.size-offset)
	}
	return a.from.OpenRange(ctx, descriptorOf(f.layer), f.offset+offset, f.size-offset)
}

// cursor is a position in the tar of a compressed layer. Such a layer can only be read forwards.
type cursor struct {
	countingReader
	end   context.CancelFunc
	close func()
}

// openCompressed returns size bytes of a layer's tar from offset on. It continues from the position
// where the last reader of the layer ended, if that is before offset.
func (a *ImageSource) openCompressed(ctx context.Context, l ordinary.Layer, offset, size int64) (io.ReadCloser, error) {
	a.mu.Lock()
	c := a.idleCursors[l.Digest]
	delete(a.idleCursors, l.Digest)
	a.mu.Unlock()
	if c != nil && c.n > offset {
		c.close()
		c = nil
	}
	if c == nil {
		var err error
		if c, err = a.newCursor(ctx, l); err != nil {
			return nil, err
		}
	}
	r := &cursorReader{Reader: io.LimitReader(c, size), cursor: c, artifact: a, layer: l.Digest, stop: context.AfterFunc(ctx, c.end)}
	if _, err := io.CopyN(io.Discard, c, offset-c.n); err != nil {
		r.broken = true
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// newCursor opens a layer. The layer stays open when ctx ends, because other readers may continue
// from there.
func (a *ImageSource) newCursor(ctx context.Context, l ordinary.Layer) (*cursor, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	blob, err := a.from.OpenRange(ctx, descriptorOf(l), 0, l.Size)
	if err != nil {
		cancel()
		return nil, err
	}
	plain, closePlain, err := ordinary.Decompress(blob, l.Encoding)
	if err != nil {
		cancel()
		return nil, errors.Join(err, blob.Close())
	}
	return &cursor{countingReader: countingReader{r: plain}, end: cancel, close: func() {
		cancel()
		closePlain()
		blob.Close()
	}}, nil
}

// cursorReader reads one file of a compressed layer.
type cursorReader struct {
	io.Reader
	cursor   *cursor
	artifact *ImageSource
	layer    digest.Digest
	stop     func() bool
	broken   bool
}

// Read implements io.Reader.
func (r *cursorReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.broken = r.broken || err != nil && !errors.Is(err, io.EOF)
	return n, err
}

// Close leaves the cursor for the next reader of the layer.
func (r *cursorReader) Close() error {
	if !r.stop() || r.broken {
		r.cursor.close()
		return nil
	}
	r.artifact.mu.Lock()
	defer r.artifact.mu.Unlock()
	if old := r.artifact.idleCursors[r.layer]; old != nil {
		old.close()
	}
	r.artifact.idleCursors[r.layer] = r.cursor
	return nil
}
