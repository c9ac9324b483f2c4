// Package compilecache packs and unpacks the folders in which engines keep compiled kernels. shoal cache calls it.
//
// A cache is a model with one file, a compressed PAX tar: model images keep no times, and ninja compares them to the
// nanosecond. Packing and unpacking apply the same rules, so a saved cache can be restored. Unpacking follows no link,
// and writes only below the cache's folders, and only up to the stated size.
package compilecache

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/shoal-project/shoal/internal/text/words"
)

const (
	// File is the name of the model's only file.
	File = "cache.tar.zst"
	// MaxBytes is the limit of an unpacked cache. The API has the same one.
	MaxBytes = 32 << 30

	maxEntries = 500_000
	maxPath    = 2048
	blockSize  = 4096    // what even an empty file counts
	maxWindow  = 8 << 20 // memory for decompression
)

// Size is what an unpacked cache needs on a disk.
type Size struct {
	Files int
	Bytes int64
}

func (s Size) String() string { return fmt.Sprintf("%d files, %s", s.Files, words.Bytes(s.Bytes)) }

// walker checks the entries of a tar. Each has to follow its folder, as tar writes them, so none can be behind a link.
type walker struct {
	folders []string
	limit   int64
	// visit gets each entry, and leave each folder after its content.
	visit func(*tar.Header, io.Reader) error
	leave func(*tar.Header) error

	open []*tar.Header // the folders above the current entry
	size Size
}

func (w *walker) walk(from io.Reader) error {
	r, missing := tar.NewReader(from), slices.Clone(w.folders)
	for range maxEntries + 1 {
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF) && len(missing) > 0:
			return fmt.Errorf("the folder %s is missing", missing[0])
		case errors.Is(err, io.EOF):
			return w.leaveUpTo("")
		case err != nil:
			return err
		case h.Typeflag == tar.TypeFifo: // it has no content, and belongs to a running process
			continue
		}
		h.Name = path.Clean(h.Name)
		if err := w.leaveUpTo(path.Dir(h.Name)); err != nil {
			return err
		}
		if i := slices.Index(missing, "/"+h.Name); i >= 0 && h.Typeflag == tar.TypeDir {
			missing = slices.Delete(missing, i, i+1)
		} else if len(w.open) == 0 {
			return fmt.Errorf("%.200q is in none of the cache's folders", h.Name)
		}
		if err := w.add(h, r); err != nil {
			return err
		}
	}
	return fmt.Errorf("it has more than %d files and folders", maxEntries)
}

func (w *walker) add(h *tar.Header, content io.Reader) error {
	if max(len(h.Name), len(h.Linkname)) > maxPath {
		return fmt.Errorf("the path %.200q has more than %d bytes", h.Name, maxPath)
	}
	// The copy is private to a Pod, whose user is not known. So all users may write.
	kept := &tar.Header{Typeflag: h.Typeflag, Name: h.Name, ModTime: h.ModTime, Mode: 0o777, Format: tar.FormatPAX}
	switch h.Typeflag {
	case tar.TypeDir:
		w.open = append(w.open, kept)
	case tar.TypeSymlink:
		kept.Linkname = h.Linkname
	case tar.TypeReg:
		w.size.Files++
		if kept.Size = h.Size; h.Mode&0o111 == 0 {
			kept.Mode = 0o666
		}
	default:
		return fmt.Errorf("%.200q is no file, folder or symbolic link", h.Name)
	}
	if w.size.Bytes += (min(kept.Size, w.limit)/blockSize + 1) * blockSize; w.size.Bytes > w.limit {
		return fmt.Errorf("it is larger than %s", words.Bytes(w.limit))
	}
	return w.visit(kept, content)
}

func (w *walker) leaveUpTo(folder string) error {
	for i := len(w.open) - 1; i >= 0 && w.open[i].Name != folder; i-- {
		if err := w.leave(w.open[i]); err != nil {
			return err
		}
		w.open = w.open[:i]
	}
	return nil
}

// Pack turns a tar of folders, with paths from the root of the container, into the content of File.
func Pack(to io.Writer, from io.Reader, folders []string) (Size, error) {
	compressed, err := zstd.NewWriter(to, zstd.WithWindowSize(maxWindow), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return Size{}, err
	}
	out := tar.NewWriter(compressed)
	w := walker{folders: folders, limit: MaxBytes, leave: func(*tar.Header) error { return nil }}
	w.visit = func(h *tar.Header, content io.Reader) error {
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		_, err := io.Copy(out, content)
		return err
	}
	if err := w.walk(from); err != nil {
		return Size{}, err
	}
	return w.size, errors.Join(out.Close(), compressed.Close())
}

// unpack writes the content of File into an empty folder.
func unpack(to *os.Root, from io.Reader, folders []string, limit int64) (Size, error) {
	limit = min(limit, MaxBytes)
	decoder, err := zstd.NewReader(from, zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return Size{}, err
	}
	defer decoder.Close()
	for _, folder := range folders {
		if err := to.MkdirAll("."+path.Dir(folder), 0o777); err != nil {
			return Size{}, err
		}
	}
	finish := func(h *tar.Header) error {
		return errors.Join(to.Chmod(h.Name, fs.FileMode(h.Mode)), to.Chtimes(h.Name, h.ModTime, h.ModTime))
	}
	w := walker{folders: folders, limit: limit, leave: finish}
	w.visit = func(h *tar.Header, content io.Reader) error {
		switch h.Typeflag {
		case tar.TypeDir:
			return to.Mkdir(h.Name, 0o777)
		case tar.TypeSymlink:
			return to.Symlink(h.Linkname, h.Name)
		}
		f, err := to.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, content)
		return errors.Join(err, f.Close(), finish(h))
	}
	if err := w.walk(io.LimitReader(decoder, 3*limit)); err != nil { // endless headers would hold up the Pod
		return Size{}, err
	}
	switch _, err := io.ReadFull(decoder, make([]byte, 1)); { // the checksum comes last
	case err == nil:
		return Size{}, errors.New("it has data after its end")
	case !errors.Is(err, io.EOF):
		return Size{}, err
	}
	return w.size, nil
}
