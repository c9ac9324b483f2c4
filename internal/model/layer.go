package model

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/digests"
)

// maxFileSize is the largest file, in bytes. It keeps sums of sizes from overflowing.
const maxFileSize = 1 << 50

// TarFile is a file in a layer.
type TarFile struct {
	// Path is relative to the model's folder, with slashes.
	Path string `json:"path"`
	// Offset is where the content begins in the layer, a multiple of 4096.
	Offset int64 `json:"offset"`
	// Size is the length of the content in bytes.
	Size int64 `json:"size"`
	// SHA256 is the digest of the content.
	SHA256 digest.Digest `json:"sha256"`
	// SourceChecksum is the checksum that the source has for the file ("crc64-ecma:123"), unless
	// that is a sha256. With it, the next version of the model recognizes an unchanged file without
	// reading it.
	SourceChecksum string `json:"source,omitempty"`
	// Executable says that the file is a program. Only images of format 1.1 have such files.
	Executable bool `json:"executable,omitempty"`
}

// Mode returns the permissions of the file, in the tar and on disks: 0555 or 0444.
func (f TarFile) Mode() fs.FileMode {
	if f.Executable {
		return 0o555
	}
	return 0o444
}

// Layer describes a layer of a model image: a tar.
type Layer struct {
	// Digest is the sha256 of the tar. It is also the diffID, because the tar is not compressed.
	Digest digest.Digest `json:"digest"`
	// Size is the length of the tar in bytes.
	Size int64 `json:"size"`
	// Root is the BEP 52 pieces root of the tar.
	Root Hash `json:"piecesRoot"`
	// Hashes is the digest of the hash layer, a blob with 32 bytes for each 512 KiB of the tar.
	Hashes digest.Digest `json:"hashes"`
	// Files are sorted by path, as in the tar.
	Files []TarFile `json:"members"`
}

// LayerError means that the description of a layer is wrong.
type LayerError struct {
	Layer  digest.Digest
	Reason error
}

// Error implements error.
func (e *LayerError) Error() string { return fmt.Sprintf("layer %s: %v", e.Layer, e.Reason) }

// Unwrap returns the reason.
func (e *LayerError) Unwrap() error { return e.Reason }

// Validate checks the description without the layer's bytes: digests and paths, the order of the
// files, and the offsets and the size, which follow from the files. The error is a *LayerError,
// which may wrap a *PathError.
func (l Layer) Validate() error {
	if err := l.validate(); err != nil {
		return &LayerError{l.Digest, err}
	}
	return nil
}

func (l Layer) validate() error {
	if err := digests.Check(l.Digest); err != nil {
		return err
	}
	if err := digests.Check(l.Hashes); err != nil {
		return fmt.Errorf("hash layer: %w", err)
	}
	if l.Root.IsZero() {
		return errors.New("has no pieces root")
	}
	paths := make([]string, len(l.Files))
	for i, m := range l.Files {
		paths[i] = m.Path
		if err := digests.Check(m.SHA256); err != nil {
			return fmt.Errorf("file %q: %w", m.Path, err)
		}
	}
	if err := CheckPaths(paths); err != nil {
		return err
	}
	if !slices.IsSorted(paths) {
		return errors.New("files are not sorted by path")
	}
	want := slices.Clone(l.Files)
	size, err := placeFiles(want)
	if err != nil {
		return err
	}
	for i, m := range l.Files {
		if m.Offset != want[i].Offset {
			return fmt.Errorf("file %q is said to begin at %d, format 1 puts it at %d", m.Path, m.Offset, want[i].Offset)
		}
	}
	if l.Size != size {
		return fmt.Errorf("is said to have %d bytes, its files make %d", l.Size, size)
	}
	return nil
}

// File is a file of a model before it is packed.
type File struct {
	// Path is relative to the model's folder, with slashes.
	Path string
	// Size is in bytes.
	Size int64
	// Checksum is the source's checksum of the content, or "" if it has none. These kinds are
	// compared with the content while the file is read: "sha256:HEX", "crc64-ecma:DECIMAL",
	// "crc64-nvme:DECIMAL", "crc32c:HEX", "crc32:HEX", "md5:HEX", "sha1:HEX", "xet:HEX", and
	// "git-blob:HEX", which is git's hash of a file or of its LFS pointer. Any other "KIND:VALUE"
	// only tells versions of the file apart.
	Checksum string
	// Revision changes with the content, for example an ETag, or the file's time and inode. An interrupted upload is
	// resumed only if Revision is unchanged. If Revision is empty, Checksum is compared instead. If both are empty, the
	// upload starts over. Revision is not stored in the image.
	Revision string
	// Executable says that the file is a program or script that may be executed in the source. Rules1
	// ignore it.
	Executable bool
	// CheckOnly says that Checksum is only compared with the content. The image does not record it, and so
	// has the same digest as from a folder. A later version has to read the file to find it unchanged.
	CheckOnly bool
}

// NewLayer sorts files by path and computes their offsets and the size of the tar. The hashes and digests are left
// empty, because they depend on the content. The error may be a *PathError.
func NewLayer(files []File) (Layer, error) {
	l := Layer{Files: make([]TarFile, 0, len(files))}
	for _, f := range files {
		l.Files = append(l.Files, TarFile{Path: f.Path, Size: f.Size, Executable: f.Executable})
	}
	slices.SortFunc(l.Files, func(a, b TarFile) int { return cmp.Compare(a.Path, b.Path) })
	paths := make([]string, len(l.Files))
	for i, m := range l.Files {
		paths[i] = m.Path
	}
	if err := CheckPaths(paths); err != nil {
		return Layer{}, err
	}
	size, err := placeFiles(l.Files)
	l.Size = size
	return l, err
}

// placeFiles sets the offset of each file and returns the size of the tar.
func placeFiles(files []TarFile) (int64, error) {
	if len(files) == 0 {
		return 0, errors.New("has no files")
	}
	at := int64(0)
	for i := range files {
		m := &files[i]
		if m.Size < 0 || m.Size > maxFileSize || at > maxFileSize {
			return 0, fmt.Errorf("file %q: size %d is out of range", m.Path, m.Size)
		}
		m.Offset = contentOffset(at, m.Path, m.Size)
		at = roundUp(m.Offset+m.Size, tarBlock)
	}
	return at + trailerSize, nil
}

// Extent is a part of a layer that is either a file's content or skeleton.
type Extent struct {
	// Offset is where the extent begins in the layer. Size is at least 1. Both are in bytes.
	Offset, Size int64
	// File is the index of the file whose content this is, or -1 for skeleton.
	File int
}

// Extents returns the extents of the layer in order, without gaps. Empty files have none. Two
// extents in a row are never both skeleton. l must be valid.
func (l Layer) Extents() []Extent {
	extents := make([]Extent, 0, 2*len(l.Files)+1)
	at := int64(0)
	for i, m := range l.Files {
		if m.Size == 0 {
			continue
		}
		extents = append(extents,
			Extent{Offset: at, Size: m.Offset - at, File: -1},
			Extent{Offset: m.Offset, Size: m.Size, File: i})
		at = m.Offset + m.Size
	}
	return append(extents, Extent{Offset: at, Size: l.Size - at, File: -1})
}
