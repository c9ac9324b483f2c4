package model

import (
	"fmt"
	"hash/maphash"
	"strings"
	"unicode/utf8"
)

// Limits of a file's path, in bytes. Linux allows 4096 for a path and 255 for a name, and a node
// puts its own folders in front of the path.
const (
	maxPath      = 1024
	maxComponent = 255
)

// PathError means that a file with this path cannot be in a model image.
type PathError struct {
	Path   string
	Reason string
}

// Error implements error.
func (e *PathError) Error() string { return fmt.Sprintf("path %q: %s", e.Path, e.Reason) }

// CheckPath checks a file's path. It must be relative and in its shortest form, with slashes, and
// stay inside the model's folder. It must be valid UTF-8 without control characters and
// backslashes. It must not contain an OCI whiteout name (".wh.", image-spec layer.md), which would
// delete files when the image is mounted. The error is a *PathError.
func CheckPath(p string) error {
	reject := func(reason string) error { return &PathError{Path: p, Reason: reason} }
	switch {
	case p == "":
		return reject("is empty")
	case len(p) > maxPath:
		return reject(fmt.Sprintf("is longer than %d bytes", maxPath))
	case !utf8.ValidString(p):
		return reject("is not valid UTF-8")
	case p[0] == '/':
		return reject("is absolute")
	}
	for _, r := range p {
		if r < 0x20 || r == 0x7f || r == '\\' {
			return reject("contains a control character or a backslash")
		}
	}
	for component := range strings.SplitSeq(p, "/") {
		switch {
		case component == "" || component == ".":
			return reject("is not in its shortest form")
		case component == "..":
			return reject("leaves the model's folder")
		case len(component) > maxComponent:
			return reject(fmt.Sprintf("has a name longer than %d bytes", maxComponent))
		case strings.HasPrefix(component, ".wh."):
			return reject("is an OCI whiteout name")
		}
	}
	return nil
}

// maxNames is the highest number of files and folders of a model. It limits the memory that
// CheckPaths takes for a small file table with very deep paths. A file table has room for half as
// many files.
const maxNames = 1_000_000

// CheckPaths checks each path, and that all of them can exist in one folder on any file system. No
// path may appear twice, no two names may differ only by case, and no file may also be a folder.
// The error is a *PathError.
func CheckPaths(paths []string) error {
	type entry struct {
		name  string // the path of a file, or of one of its parent folders
		isDir bool
	}
	seen := make(map[uint64]entry, len(paths)) // by the hash of the name after foldCase
	var folded maphash.Hash
	for _, p := range paths {
		if err := CheckPath(p); err != nil {
			return err
		}
		folded.Reset()
		begin := 0
		for end := 1; end <= len(p); end++ {
			isDir := end < len(p)
			if isDir && p[end] != '/' {
				continue
			}
			_, _ = folded.WriteString(foldCase(p[begin:end])) // never fails
			begin = end
			name, key := p[:end], folded.Sum64()
			old, ok := seen[key]
			switch {
			case !ok && len(seen) == maxNames:
				return &PathError{p, fmt.Sprintf("is in a model of more than %d files and folders", maxNames)}
			case !ok:
				seen[key] = entry{name, isDir}
			case old.name != name && foldCase(old.name) == foldCase(name):
				return &PathError{p, fmt.Sprintf("differs from %q only by case", old.name)}
			case old.name != name: // two names with the same hash
			case old.isDir != isDir:
				return &PathError{p, fmt.Sprintf("%q is both a file and a directory", name)}
			case !isDir:
				return &PathError{p, "appears twice"}
			}
		}
	}
	return nil
}

// foldCase makes names that differ only by case equal. It converts to upper case first, because
// some letters have two lower-case forms, such as the Greek sigma.
func foldCase(s string) string { return strings.ToLower(strings.ToUpper(s)) }
