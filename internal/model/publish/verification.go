package publish

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
)

// checks are the ways to verify a file, in the order in which they are told.
var checks = []struct {
	kinds []string // as in model.File.Checksum
	text  string
}{
	{[]string{"sha256"}, "by sha256"},
	{[]string{"xet"}, "by Xet's hash"},
	{[]string{"git-blob"}, "by git's hash"},
	{[]string{"sha1"}, "by SHA-1"},
	{[]string{"md5"}, "by MD5"},
	{[]string{"crc32", "crc32c", "crc64-ecma", "crc64-nvme"}, "by a CRC"},
	{nil, "only by size"},
}

// DescribeVerification says how far Pack verifies the listed files of a source, for example "2 files by
// sha256, 1 file only by size". It is "" for a folder, whose checksums are Shoal's own.
func DescribeVerification(source Source, files []model.File) string {
	if _, isFolder := source.(ChecksumKeeper); isFolder {
		return ""
	}
	counts := make([]int, len(checks))
	for _, f := range files {
		counts[checkOf(f)]++
	}
	var parts []string
	for i, n := range counts {
		switch {
		case n == 1:
			parts = append(parts, "1 file "+checks[i].text)
		case n > 1:
			parts = append(parts, fmt.Sprintf("%d files %s", n, checks[i].text))
		}
	}
	return strings.Join(parts, ", ")
}

// checkOf returns an index of checks.
func checkOf(f model.File) int {
	kind, _, _ := strings.Cut(f.Checksum, ":")
	for i, c := range checks {
		if slices.Contains(c.kinds, kind) {
			return i
		}
	}
	return len(checks) - 1
}

// WithKnownChecksums returns the files of a source, without the checksums that an image does not have for them.
func WithKnownChecksums(files []model.File, layers []model.Layer) []model.File {
	inImage := map[string]model.TarFile{}
	for _, l := range layers {
		for _, f := range l.Files {
			inImage[f.Path] = f
		}
	}
	files = slices.Clone(files)
	for i, f := range files {
		if m := inImage[f.Path]; f.Checksum != m.SHA256.String() && f.Checksum != m.SourceChecksum {
			files[i].Checksum = ""
		}
	}
	return files
}
