package publish

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/model/weights"
)

// addRawLayer adds a layer that is a file.
func (a *ImageSource) addRawLayer(ctx context.Context, l *imageLayer) error {
	program, err := l.IsProgram(func(l ordinary.Layer) (io.ReadCloser, error) {
		return openHead(ctx, a.from, l)
	})
	if err != nil {
		return err
	}
	return a.addFile(l.Path, imageFile{layer: l, size: l.Size, sum: l.Digest, executable: program})
}

// admit returns an error if the image has too many or too long names.
func (a *ImageSource) admit(name string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.choice.Admit(name)
}

// addFolder notes a folder for Warnings.
func (a *ImageSource) addFolder(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if model.CheckPath(name) == nil {
		a.choice.AddFolder(name)
	}
}

func (a *ImageSource) addFile(name string, f imageFile) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, there := a.files[name]; there {
		return fmt.Errorf("file %q comes twice", name)
	}
	if len(a.files)+len(a.toolFiles) == maxFiles {
		return fmt.Errorf("it has more than %d files", maxFiles)
	}
	if err := model.CheckPath(name); err != nil {
		return err
	}
	if a.choice.AddFile(name) {
		a.files[name] = f
	} else {
		a.toolFiles = append(a.toolFiles, name)
	}
	return nil
}

// keepInMemory reports whether there is room to keep a file in memory, and reserves it.
func (a *ImageSource) keepInMemory(l *imageLayer, size int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	limit := int64(maxMemory)
	if l.window > maxWindows/4 {
		limit = maxFileInMemory
	}
	if size > maxFileInMemory || a.memoryUsed+size > limit {
		return false
	}
	a.memoryUsed += size
	return true
}

// scanLayer reads the tar of a layer, adds its files, and verifies the digest of the layer.
func (a *ImageSource) scanLayer(ctx context.Context, l *imageLayer) error {
	blob, err := a.from.OpenRange(ctx, descriptorOf(l.Layer), 0, l.Size)
	if err != nil {
		return err
	}
	defer blob.Close()
	whole := sha256.New()
	body := bufio.NewReader(io.TeeReader(blob, whole))
	head, err := body.Peek(ordinary.LayerHead)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	l.Encoding, l.window, err = ordinary.DetectEncoding(head, l.Encoding)
	if err != nil {
		return err
	}
	l.window = min(max(l.window, minWindow), maxWindows)
	if err := a.windows.Acquire(ctx, l.window); err != nil {
		return err
	}
	defer a.windows.Release(l.window)
	plain, closePlain, err := ordinary.Decompress(body, l.Encoding)
	if err != nil {
		return err
	}
	defer closePlain()
	if err := a.scanTar(l, ordinary.NewTarReader(plain, a.budget)); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, body); err != nil { // the digest includes what follows the tar
		return err
	}
	if got := digest.NewDigest(digest.SHA256, whole); got != l.Digest {
		return fmt.Errorf("the bytes that arrived are %s", got)
	}
	return nil
}

func (a *ImageSource) scanTar(l *imageLayer, archive *ordinary.TarReader) error {
	buf := make([]byte, copyBuffer)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return archive.SkipRest()
		}
		if err != nil {
			return err
		}
		name := strings.Clone(path.Clean(l.PathInImage(h.Name)))
		if err := a.admit(name); err != nil {
			return err
		}
		switch h.Typeflag {
		case tar.TypeXGlobalHeader:
		case tar.TypeDir:
			a.addFolder(name)
		case tar.TypeReg:
			f := imageFile{layer: l, offset: archive.Offset(), size: h.Size}
			if err := a.scanFile(&f, h, archive, buf); err != nil {
				return fmt.Errorf("%q: %w", name, err)
			}
			if err := a.addFile(name, f); err != nil {
				return err
			}
		default:
			if a.choice.OfTool(name) {
				continue
			}
			return fmt.Errorf("%q is a link or a special file: replace it by a copy of the file, and push the image again", name)
		}
	}
}

// scanFile reads a file of a tar, and sets the fields of f that depend on its content.
func (a *ImageSource) scanFile(f *imageFile, h *tar.Header, r io.Reader, buf []byte) (err error) {
	sum := digest.SHA256.Digester()
	into := io.Writer(sum.Hash())
	var content *bytes.Buffer
	if a.keepInMemory(f.layer, h.Size) {
		content = bytes.NewBuffer(make([]byte, 0, h.Size))
		into = io.MultiWriter(into, content)
	}
	body := &countingReader{r: io.TeeReader(r, into)}
	head := buf[:min(h.Size, model.ProgramHead)]
	if _, err := io.ReadFull(body, head); err != nil {
		return err
	}
	f.executable = h.Mode&0o111 != 0 && model.IsProgram(head)
	f.header, err = weights.ReadHeader(h.Name, io.MultiReader(bytes.NewReader(head), body), h.Size)
	if err != nil {
		return err
	}
	if err := copyExactly(into, r, h.Size-body.n, buf); err != nil {
		return err
	}
	f.sum = sum.Digest()
	if content != nil {
		f.content = content.Bytes()
	}
	return nil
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
