package model

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/opencontainers/go-digest"
)

const (
	tarBlock = 512
	// fileAlign is the alignment of each file's content in the tar. It is the size of a memory page, so that a file can
	// share its blocks with the tar (reflink) or be mapped from it.
	fileAlign = 4096
	// trailerSize is the length of the two zero blocks at the end of a tar.
	trailerSize = 2 * tarBlock
	// minComment is the length of the shortest PAX comment record, "12 comment=\n".
	minComment = 12
	// maxOctal is the largest size that fits into the eleven octal digits of a ustar header.
	maxOctal = 8<<30 - 1
)

func roundUp(n, unit int64) int64 { return (n + unit - 1) / unit * unit }

// contentOffset returns where the content of a file begins, if its headers begin at byte `at`. The
// headers are a PAX header, the PAX records and a ustar header. The content begins at the next
// multiple of fileAlign after them.
func contentOffset(at int64, path string, size int64) int64 {
	records := roundUp(int64(len(paxRecords(path, size)))+minComment, tarBlock)
	return roundUp(at+2*tarBlock+records, fileAlign)
}

// paxRecords returns the PAX records for what does not fit into the ustar header, in the order of
// format 1.
func paxRecords(path string, size int64) string {
	var b strings.Builder
	if len(path) > 100 || !isASCII(path) {
		b.WriteString(paxRecord("path", path))
	}
	if size > maxOctal {
		b.WriteString(paxRecord("size", fmt.Sprint(size)))
	}
	return b.String()
}

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= 0x80 {
			return false
		}
	}
	return true
}

// paxRecord formats "LENGTH key=value\n". LENGTH includes its own digits (POSIX.1-2001, pax).
func paxRecord(key, value string) string {
	rest := len(key) + len(value) + 3
	length := rest + len(fmt.Sprint(rest))
	if n := len(fmt.Sprint(length)); rest+n != length {
		length = rest + n
	}
	return fmt.Sprintf("%d %s=%s\n", length, key, value)
}

// commentRecord returns a PAX comment record of exactly n bytes, at least minComment. It is the
// padding that moves the content to a multiple of fileAlign. Programs that read tars ignore
// comments.
func commentRecord(n int64) string {
	const frame = len(" comment=\n")
	return fmt.Sprintf("%d comment=%s\n", n, strings.Repeat(" ", int(n)-frame-len(fmt.Sprint(n))))
}

// appendHeader appends the headers of a file, which begin at byte `at` of the layer and end where
// the content begins.
func appendHeader(b []byte, at int64, m TarFile) []byte {
	size := m.Offset - at - 2*tarBlock
	records := paxRecords(m.Path, m.Size)
	b = appendUstar(b, "././@PaxHeader", size, 0o444, 'x')
	b = append(b, records...)
	b = append(b, commentRecord(size-int64(len(records)))...)

	// The PAX records have the full path and size. Programs that do not know PAX see a shortened
	// name.
	name := []byte(m.Path)
	for i, c := range name {
		if c >= 0x80 {
			name[i] = '_'
		}
	}
	length := m.Size
	if length > maxOctal {
		length = 0
	}
	return appendUstar(b, string(name[:min(len(name), 100)]), length, m.Mode(), '0')
}

// appendUstar appends a header block (POSIX.1-1988 ustar) with user root and the time 1970-01-01.
func appendUstar(b []byte, name string, size int64, mode fs.FileMode, typeflag byte) []byte {
	var h [tarBlock]byte
	copy(h[0:], name)
	copy(h[100:], fmt.Sprintf("%07o\x00", uint32(mode)))
	copy(h[108:], "0000000\x00")
	copy(h[116:], "0000000\x00")
	copy(h[124:], fmt.Sprintf("%011o\x00", size))
	copy(h[136:], "00000000000\x00")
	copy(h[148:], "        ")
	h[156] = typeflag
	copy(h[257:], "ustar\x0000")
	copy(h[329:], "0000000\x00")
	copy(h[337:], "0000000\x00")
	sum := 0
	for _, c := range h {
		sum += int(c)
	}
	copy(h[148:], fmt.Sprintf("%06o\x00 ", sum))
	return append(b, h[:]...)
}

// SkeletonBefore returns the skeleton bytes between the content of file i-1 and the content of file
// i, and their offset in the layer. For i = len(l.Files) it returns the end of the tar.
func (l Layer) SkeletonBefore(i int) (int64, []byte) {
	start := int64(0)
	if i > 0 {
		start = l.Files[i-1].Offset + l.Files[i-1].Size
	}
	header := roundUp(start, tarBlock)
	if i == len(l.Files) {
		return start, make([]byte, l.Size-start)
	}
	b := make([]byte, header-start, l.Files[i].Offset-start)
	return start, appendHeader(b, header, l.Files[i])
}

// Skeleton calls fn for each run of skeleton bytes in order, with its offset in the layer. It stops
// at the first error of fn and returns it. l must be valid. fn may keep b.
func (l Layer) Skeleton(fn func(offset int64, b []byte) error) error {
	for i := range len(l.Files) + 1 {
		if err := fn(l.SkeletonBefore(i)); err != nil {
			return err
		}
	}
	return nil
}

// SkeletonError means that a layer's headers or padding are not those that follow from the file
// table.
type SkeletonError struct {
	Layer digest.Digest
	// Offset is the position of the first wrong byte in the layer.
	Offset int64
}

// Error implements error.
func (e *SkeletonError) Error() string {
	return fmt.Sprintf("layer %s: the tar contradicts the file table at byte %d", e.Layer, e.Offset)
}

// VerifySkeleton reads the headers and padding of a layer from r, and compares them with those that
// follow from l.Files. It does not read the files' contents. l must be valid. If a byte differs,
// the error is a *SkeletonError.
func (l Layer) VerifySkeleton(r io.ReaderAt) error {
	var buf []byte
	return l.Skeleton(func(offset int64, want []byte) error {
		buf = append(buf[:0], want...)
		if n, err := r.ReadAt(buf, offset); n < len(buf) {
			return fmt.Errorf("layer %s: read the skeleton at %d: %w", l.Digest, offset, err)
		}
		if at := firstDifference(buf, want); at >= 0 {
			return &SkeletonError{l.Digest, offset + int64(at)}
		}
		return nil
	})
}

func firstDifference(a, b []byte) int {
	if bytes.Equal(a, b) {
		return -1
	}
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}
