package ordinary

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/shoal-project/shoal/internal/disk/hugepage"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/stream"
)

// Options limit what Unpack does. Zero values mean the defaults.
type Options struct {
	// MaxBytes is the highest total size of the files. It protects the disk from small layers that
	// decompress to huge files. 0 means 1 TiB.
	MaxBytes int64
	// MaxFiles is the highest number of files and folders. Each one takes about 200 bytes of
	// memory. 0 means 500,000, which is twice what the largest images for GPUs have.
	MaxFiles int
	// Link returns the path of a file with the bytes of a raw layer, which Unpack links into the
	// folder. If it returns "", the bytes are copied. If Link is nil, all are copied.
	Link func(Layer) string
	// CheckChmod gets the result of each chmod, and returns it unless it does not matter. It may be nil.
	CheckChmod func(error) error
}

// MaxUnpacked returns the most bytes that layers of this size may hold. Compression reduces a model's
// files only slightly, but it makes zeros a thousand times smaller.
func MaxUnpacked(layerBytes int64) int64 {
	const maxGrowth, freeGrowth = 100, 1 << 30
	return freeGrowth + maxGrowth*min(layerBytes, maxTotalSize)
}

// Further limits on the resources that unpacking an image may use.
const (
	// maxDepth is the highest number of folders in a path.
	maxDepth = 128
	// maxPath and maxName limit the length of a path and of each name in it, in bytes. Linux allows
	// 4096 and 255, and the path of the target folder needs room too.
	maxPath, maxName = 3000, 255
	// meanNameBytes limits the average length of the names of files and folders, because names are
	// kept in memory.
	meanNameBytes = 32
)

// Unpack writes the files of an image into dir, which must be empty. Files get mode 0444 or 0555,
// folders 0555. In a plain image, later layers replace and delete files of earlier ones (OCI
// image-spec, "Whiteouts"). In other images, a path must not appear twice. Devices, pipes and
// sockets are left out. open returns the bytes of a layer.
//
// The error may be a *LayerError, or an error of ctx or open. The caller must then delete dir.
func Unpack(ctx context.Context, dir string, image *Image, open func(Layer) (io.ReadCloser, error), opts Options) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if opts.MaxBytes <= 0 {
		opts.MaxBytes = 1 << 40
	}
	opts.MaxBytes = min(opts.MaxBytes, MaxUnpacked(image.Size()))
	if opts.CheckChmod == nil {
		opts.CheckChmod = func(err error) error { return err }
	}
	if opts.MaxFiles <= 0 {
		opts.MaxFiles = 500_000
	}
	u := &unpacker{
		root: root, image: image, opts: opts, buf: make([]byte, 1<<20), folders: folder{}, seed: maphash.MakeSeed(),
		budget:      NewTarBudget(MaxUnpacked(image.Size()), int64(opts.MaxFiles)),
		ofThisLayer: map[uint64]bool{},
	}
	for _, l := range image.Layers {
		if err := u.unpackLayer(ctx, l, open); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return &LayerError{image.Kind, l.Digest, err}
		}
	}
	return u.makeReadOnly(".", u.folders)
}

type unpacker struct {
	root      *os.Root
	image     *Image
	opts      Options
	buf       []byte
	written   int64
	count     int
	nameBytes int    // total length of the names so far
	folders   folder // the target folder
	budget    *TarBudget

	// ofThisLayer holds the paths that the current layer has added, which its whiteouts do not delete. cleared
	// holds the folders that have nothing left from earlier layers. Both are keyed by hashPath.
	ofThisLayer map[uint64]bool
	cleared     map[uint64]bool
	seed        maphash.Seed
}

func (u *unpacker) unpackLayer(ctx context.Context, l Layer, open func(Layer) (io.ReadCloser, error)) error {
	if l.Encoding == Raw {
		return u.placeRawLayer(ctx, l, open)
	}
	body, err := open(l)
	if err != nil {
		return err
	}
	defer body.Close()
	plain, closer, err := Decompress(stream.WithContext(ctx, body), l.Encoding)
	if err != nil {
		return err
	}
	defer closer()
	u.ofThisLayer, u.cleared = map[uint64]bool{}, map[uint64]bool{}
	archive := NewTarReader(plain, u.budget)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		h.Name = l.PathInImage(h.Name)
		if h.Typeflag == tar.TypeLink {
			h.Linkname = l.PathInImage(h.Linkname)
		}
		err = u.countName(path.Base(h.Name))
		if err == nil {
			err = u.unpackFile(h, archive)
		}
		if err != nil {
			return fmt.Errorf("file %.200q: %w", h.Name, err)
		}
	}
}

// countName counts a file or folder, and returns an error if there are too many.
func (u *unpacker) countName(name string) error {
	u.count++
	u.nameBytes += len(name)
	if u.count > u.opts.MaxFiles {
		return fmt.Errorf("the image has more than %d files and folders", u.opts.MaxFiles)
	}
	if u.nameBytes > meanNameBytes*u.opts.MaxFiles {
		return fmt.Errorf("the names in the image have more than %d bytes together", meanNameBytes*u.opts.MaxFiles)
	}
	return nil
}

// placeRawLayer writes or links a layer that is a file.
func (u *unpacker) placeRawLayer(ctx context.Context, l Layer, open func(Layer) (io.ReadCloser, error)) error {
	name, err := u.cleanPath(l.Path)
	if err != nil {
		return err
	}
	if _, err := u.makeParents(name); err != nil {
		return err
	}
	program, err := l.IsProgram(open)
	if err != nil {
		return err
	}
	mode := fs.FileMode(0o444)
	if program {
		mode = 0o555 // it is copied, because a link would share this mode with other models
	} else if u.opts.Link != nil {
		if from := u.opts.Link(l); from != "" {
			// makeParents has created the folders above name, so no link among them leads out of
			// dir.
			return os.Link(from, u.root.Name()+"/"+name)
		}
	}
	body, err := open(l)
	if err != nil {
		return err
	}
	defer body.Close()
	return u.writeFile(name, mode, l.Size, stream.WithContext(ctx, body))
}

// cleanPath checks the path of a file in a tar and returns it in its shortest form. The root is
// ".".
func (u *unpacker) cleanPath(raw string) (string, error) {
	if strings.ContainsRune(raw, 0) {
		return "", errors.New("its name has a NUL byte")
	}
	if u.image.Kind != Plain && path.IsAbs(raw) {
		return "", errors.New("its path is absolute")
	}
	name := path.Clean(strings.TrimLeft(raw, "/")) // the paths of an image may begin with a slash
	if name == ".." || strings.HasPrefix(name, "../") {
		return "", errors.New("its path leads out of the image")
	}
	if strings.Count(name, "/") >= maxDepth {
		return "", fmt.Errorf("its path is more than %d folders deep", maxDepth)
	}
	if len(name) > maxPath {
		return "", fmt.Errorf("its path has more than %d bytes", maxPath)
	}
	for part := range strings.SplitSeq(name, "/") {
		if len(part) > maxName {
			return "", fmt.Errorf("a name in its path has more than %d bytes", maxName)
		}
	}
	if u.image.Kind != Plain && name != "." {
		if err := model.CheckPaths([]string{name}); err != nil {
			return "", err
		}
	}
	return name, nil
}

// unpackFile unpacks a file, folder, link or whiteout of a tar.
func (u *unpacker) unpackFile(h *tar.Header, body io.Reader) error {
	name, err := u.cleanPath(h.Name)
	if err != nil {
		return err
	}
	if base := path.Base(name); u.image.Kind == Plain && strings.HasPrefix(base, whiteout) {
		return u.applyWhiteout(name)
	}
	switch h.Typeflag {
	case tar.TypeDir:
		if name == "." {
			return nil
		}
		return u.unpackFolder(name)
	case tar.TypeReg, tar.TypeLink, tar.TypeSymlink:
	default:
		return nil // a device or pipe: models have none, and other images are mounted and not unpacked
	}
	if name == "." {
		return errors.New("is the image itself")
	}
	if _, err := u.makeParents(name); err != nil {
		return err
	}
	if err := u.removeOld(name); err != nil {
		return err
	}
	u.ofThisLayer[u.hashPath(name)] = true
	switch h.Typeflag {
	case tar.TypeLink:
		return u.makeLink(name, h.Linkname)
	case tar.TypeSymlink:
		return u.makeSymlink(name, h.Linkname)
	}
	mode := fs.FileMode(0o444)
	if h.FileInfo().Mode()&0o111 != 0 {
		mode = 0o555
	}
	return u.writeFile(name, mode, h.Size, body)
}

// hashPath returns a 64-bit hash of a path, so that many long paths take little memory.
func (u *unpacker) hashPath(name string) uint64 { return maphash.String(u.seed, name) }

// writeFile writes a file of exactly size bytes.
func (u *unpacker) writeFile(name string, mode fs.FileMode, size int64, from io.Reader) error {
	if size < 0 || size > u.opts.MaxBytes-u.written {
		return fmt.Errorf("has %d bytes; the files may have %d in all, and %d are written", size, u.opts.MaxBytes, u.written)
	}
	f, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode|0o200)
	if err != nil {
		return err
	}
	pages := hugepage.NewWriter(f, 0)
	n, err := io.CopyBuffer(pages, struct{ io.Reader }{io.LimitReader(from, size)}, u.buf)
	err = cmp.Or(err, pages.Flush())
	u.written += n
	if err == nil && n < size {
		err = fmt.Errorf("ends after %d of %d bytes: %w", n, size, io.ErrUnexpectedEOF)
	}
	if err == nil {
		err = u.opts.CheckChmod(f.Chmod(mode))
	}
	return errors.Join(err, f.Close())
}
