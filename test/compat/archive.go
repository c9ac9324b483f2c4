package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/klauspost/compress/zstd"
)

// The data of a release is in an archive, because git keeps neither hard links nor modification
// times. A store distrusts files whose times have changed by a nanosecond.
const dataFile = "data.tar.zst"

func writeArchive(file, dir string) error {
	var archive bytes.Buffer
	compressed, err := zstd.NewWriter(&archive, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return err
	}
	w := tar.NewWriter(compressed)
	firstName := map[uint64]string{} // by inode
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return addEntry(w, dir, name, firstName)
	})
	if err := errors.Join(err, w.Close(), compressed.Close()); err != nil {
		return err
	}
	return os.WriteFile(file, archive.Bytes(), 0o644)
}

func addEntry(w *tar.Writer, dir, name string, firstName map[uint64]string) error {
	path := filepath.Join(dir, name)
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	h := &tar.Header{Name: name, Mode: int64(info.Mode().Perm()), ModTime: info.ModTime(), Format: tar.FormatPAX}
	var content []byte
	switch inode := info.Sys().(*syscall.Stat_t).Ino; {
	case info.IsDir():
		h.Typeflag = tar.TypeDir
	case info.Mode().Type() == fs.ModeSymlink:
		h.Typeflag = tar.TypeSymlink
		h.Linkname, err = os.Readlink(path)
	case firstName[inode] != "":
		h.Typeflag, h.Linkname = tar.TypeLink, firstName[inode]
	default:
		firstName[inode] = name
		content, err = os.ReadFile(path)
		h.Typeflag, h.Size = tar.TypeReg, int64(len(content))
	}
	if err := errors.Join(err, w.WriteHeader(h)); err != nil {
		return err
	}
	_, err = w.Write(content)
	return err
}

func extractArchive(file, dir string) error {
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	compressed, err := zstd.NewReader(bytes.NewReader(raw))
	if err != nil {
		return err
	}
	defer compressed.Close()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	var folders []*tar.Header
	for r := tar.NewReader(compressed); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = extractEntry(root, h, r)
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeDir {
			folders = append(folders, h)
		}
	}
	for _, h := range slices.Backward(folders) { // last, because those of models are read-only
		err = errors.Join(err, root.Chmod(h.Name, fs.FileMode(h.Mode)))
	}
	return err
}

func extractEntry(root *os.Root, h *tar.Header, r io.Reader) error {
	switch h.Typeflag {
	case tar.TypeDir:
		return root.MkdirAll(h.Name, 0o755)
	case tar.TypeSymlink:
		return root.Symlink(h.Linkname, h.Name)
	case tar.TypeLink:
		return root.Link(h.Linkname, h.Name)
	}
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if err := root.WriteFile(h.Name, content, fs.FileMode(h.Mode)); err != nil {
		return err
	}
	return root.Chtimes(h.Name, h.ModTime, h.ModTime)
}
