package server

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"
)

// layout is the registry's folder. distribution describes its part in registry/storage/paths.go:
//
//	reservations/
//	docker/registry/v2/blobs/ALGORITHM/HE/HEX/data     the content of all repositories, once
//	docker/registry/v2/repositories/NAME/
//	    _layers/ALGORITHM/HEX/link                     the blobs that the repository may send
//	    _manifests/revisions/ALGORITHM/HEX/link        the same for manifests
//	    _manifests/tags/TAG/current/link
//	    _uploads/ID/data
//
// A link is a file with a digest.
type layout string

const (
	layersDir    = "_layers"
	manifestsDir = "_manifests"
	revisionsDir = manifestsDir + "/revisions"
	tagsDir      = manifestsDir + "/tags"
	uploadsDir   = "_uploads"
	// currentLink is in the folder of a tag.
	currentLink = "current/link"
)

func (l layout) reservations() string { return filepath.Join(string(l), "reservations") }

func (l layout) blobs() string { return filepath.Join(string(l), "docker/registry/v2/blobs") }

func (l layout) blob(d digest.Digest) string {
	return filepath.Join(l.blobs(), string(d.Algorithm()), d.Encoded()[:2], d.Encoded(), "data")
}

// in returns a folder of a repository.
func (l layout) in(repository, dir string) string {
	return filepath.Join(string(l), "docker/registry/v2/repositories", repository, dir)
}

// hasLayer reports whether a repository may send a blob.
func (l layout) hasLayer(repository string, d digest.Digest) bool {
	link, err := os.ReadFile(filepath.Join(l.in(repository, layersDir), string(d.Algorithm()), d.Encoded(), "link"))
	return err == nil && string(link) == d.String()
}

// repositories returns the names of all repositories. Names may be nested, such as a/b and a/b/c.
func (l layout) repositories() (names []string, err error) {
	root := l.in("", "")
	err = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() || !strings.HasPrefix(e.Name(), "_") {
			return unlessMissing(err)
		}
		name, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		if name = filepath.ToSlash(name); len(names) == 0 || names[len(names)-1] != name {
			names = append(names, name)
		}
		return filepath.SkipDir
	})
	return names, err
}

// images returns builtin.Images.Names.
func (l layout) images() (names []string, err error) {
	repositories, err := l.repositories()
	if err != nil {
		return nil, err
	}
	for _, repository := range repositories {
		folders, err := below(l.in(repository, tagsDir), 1)
		if err != nil {
			return nil, err
		}
		for _, folder := range folders {
			if tag := filepath.Base(folder); subjectOf(tag) == "" && !strings.HasSuffix(tag, modelPackSuffix) {
				names = append(names, repository+":"+tag)
			}
		}
	}
	return names, nil
}

// below returns the paths that are depth levels below dir. Unlike filepath.Glob, it reports errors: a folder that
// cannot be read must not look empty.
func below(dir string, depth int) (paths []string, err error) {
	if depth == 0 {
		return []string{dir}, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, unlessMissing(err)
	}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		more, err := below(filepath.Join(dir, e.Name()), depth-1)
		if err != nil {
			return nil, err
		}
		paths = append(paths, more...)
	}
	return paths, nil
}

// readLinks returns the digests of the links that are depth folders below dir, by these folders. linkName is the link's
// path in such a folder. The digest is "" if a crash has left a folder without its link.
func readLinks(dir string, depth int, linkName string) (map[string]digest.Digest, error) {
	folders, err := below(dir, depth)
	if err != nil {
		return nil, err
	}
	links := make(map[string]digest.Digest, len(folders))
	for _, folder := range folders {
		raw, err := os.ReadFile(filepath.Join(folder, linkName))
		if errors.Is(err, fs.ErrNotExist) {
			links[folder] = ""
			continue
		}
		if err == nil {
			links[folder], err = digest.Parse(string(raw))
		}
		if err != nil {
			return nil, &fs.PathError{Op: "read the link in", Path: folder, Err: err}
		}
	}
	return links, nil
}

// bytesOf returns the size of the blobs and unfinished uploads of a repository.
func (l layout) bytesOf(repository string) (size int64, err error) {
	links, err := readLinks(l.in(repository, layersDir), 2, "link")
	if err != nil {
		return 0, err
	}
	files, err := below(l.in(repository, uploadsDir), 1)
	if err != nil {
		return 0, err
	}
	for i := range files {
		files[i] = filepath.Join(files[i], "data")
	}
	for _, d := range links {
		if d != "" {
			files = append(files, l.blob(d))
		}
	}
	for _, name := range files {
		if info, err := os.Stat(name); err == nil {
			size += info.Size()
		} else if !errors.Is(err, fs.ErrNotExist) { // an upload may just have ended
			return 0, err
		}
	}
	return size, nil
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
