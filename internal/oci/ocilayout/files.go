package ocilayout

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// tarBlock is the unit of a tar archive. Two blocks of zeros end it.
	tarBlock = 512
	// maxFiles limits the files of an archive, whose names are held in memory.
	maxFiles = 100_000
	// maxName limits the names that are kept. No file of a layout has a longer one.
	maxName = 1024
)

// files are the files of a layout, by their names below its root.
type files interface {
	// open returns fs.ErrNotExist if there is no such file.
	open(name string) (file, error)
	io.Closer
}

// file is an open file of a layout.
type file struct {
	*io.SectionReader
	close func() error
}

// blobName returns the name of a blob's file. d must be valid.
func blobName(d digest.Digest) string {
	return path.Join(ocispec.ImageBlobsDir, d.Algorithm().String(), d.Encoded())
}

func openFiles(l Location) (files, error) {
	info, err := os.Stat(l.Path)
	switch {
	case err != nil:
		return nil, err
	case l.Archive && info.IsDir():
		return nil, fmt.Errorf("it is a folder: write oci:%s", l.Path)
	case !l.Archive && !info.IsDir():
		return nil, fmt.Errorf("it is a file: write oci-archive:%s", l.Path)
	case !l.Archive:
		return folder(l.Path), nil
	case !info.Mode().IsRegular():
		return nil, errors.New("it is a pipe or a device: save the archive as a file first")
	}
	f, err := os.Open(l.Path)
	if err != nil {
		return nil, err
	}
	entries, err := scanArchive(io.NewSectionReader(f, 0, info.Size()))
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return archive{entries, f}, nil
}

// folder is the path of a layout that is a folder.
type folder string

func (dir folder) open(name string) (file, error) {
	name = filepath.Join(string(dir), filepath.FromSlash(name))
	info, err := os.Stat(name)
	if err != nil {
		return file{}, err
	}
	if !info.Mode().IsRegular() { // opening a pipe would block
		return file{}, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	return file{io.NewSectionReader(f, 0, info.Size()), f.Close}, err
}

// Close implements io.Closer.
func (folder) Close() error { return nil }

// archive is a layout that is a tar archive.
type archive struct {
	entries map[string]*io.SectionReader
	io.Closer
}

func (a archive) open(name string) (file, error) {
	entry, ok := a.entries[name]
	if !ok {
		return file{}, fs.ErrNotExist
	}
	return file{io.NewSectionReader(entry.Outer()), func() error { return nil }}, nil
}

// scanArchive returns the files of an archive. It reads only their headers, and refuses an archive that lacks its end.
func scanArchive(r *io.SectionReader) (map[string]*io.SectionReader, error) {
	if err := checkUncompressed(r); err != nil {
		return nil, err
	}
	cutOff := fmt.Errorf("it is cut off after %d bytes: transfer it again", r.Size())
	entries := map[string]*io.SectionReader{}
	var end int64 // of the last entry
	for reader, count := tar.NewReader(r), 0; ; count++ {
		h, err := reader.Next()
		at, _ := r.Seek(0, io.SeekCurrent) // never fails
		switch {
		case errors.Is(err, io.EOF) && at >= end+2*tarBlock:
			return belowRoot(entries), nil
		case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
			return nil, cutOff
		case errors.Is(err, tar.ErrHeader):
			return nil, fmt.Errorf("it is not a tar archive, or is damaged near byte %d: transfer it again", at)
		case err != nil:
			return nil, err
		case count == maxFiles:
			return nil, fmt.Errorf("it has more than %d files: unpack it, and copy from oci:FOLDER", maxFiles)
		case isSparse(h):
			return nil, fmt.Errorf("it stores %.200q without its zeros: unpack it, and copy from oci:FOLDER", h.Name)
		}
		if end = at; h.Typeflag == tar.TypeReg {
			end += padded(h.Size)
			if len(h.Name) <= maxName {
				entries[path.Clean("/" + h.Name)[1:]] = io.NewSectionReader(r, at, h.Size)
			}
		}
	}
}

func padded(size int64) int64 { return (size + tarBlock - 1) / tarBlock * tarBlock }

func isSparse(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return true
		}
	}
	return h.Typeflag == tar.TypeGNUSparse
}

// checkUncompressed refuses compressed archives, in which no blob can be read without all that come before it.
func checkUncompressed(r io.ReaderAt) error {
	start := make([]byte, 4)
	_, _ = r.ReadAt(start, 0) // a file that is too short is refused as cut off
	for program, magic := range map[string]string{"gunzip": "\x1f\x8b", "unzstd": "\x28\xb5\x2f\xfd", "unxz": "\xfd7zX"} {
		if bytes.HasPrefix(start, []byte(magic)) {
			return fmt.Errorf("it is compressed: run %s on it first", program)
		}
	}
	return nil
}

// belowRoot removes the folder around a layout from the names, which "tar cf model.tar model" adds.
func belowRoot(entries map[string]*io.SectionReader) map[string]*io.SectionReader {
	var roots []string
	for name := range entries {
		if root, base := path.Split(name); base == ocispec.ImageLayoutFile {
			roots = append(roots, root)
		}
	}
	if len(roots) != 1 {
		return entries
	}
	below := make(map[string]*io.SectionReader, len(entries))
	for name, entry := range entries {
		if name, ok := strings.CutPrefix(name, roots[0]); ok {
			below[name] = entry
		}
	}
	return below
}
