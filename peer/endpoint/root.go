package endpoint

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// nodeRoot is the folder at which this process sees the node's file system, such as /host. It is "" on the node itself.
// Paths in containerd's files, and in messages, are the node's own.
type nodeRoot string

// maxLinks is how many symbolic links Linux follows in one path (path_resolution(7)).
const maxLinks = 40

// resolve returns the path under which this process opens a path of the node. It follows symbolic links as the node
// does: an absolute link begins at the root. The path does not have to exist.
func (r nodeRoot) resolve(path string) (string, error) {
	if r == "" && !filepath.IsAbs(path) {
		var err error
		if path, err = filepath.Abs(path); err != nil {
			return "", err
		}
	}
	done, rest := "/", path
	for links := 0; rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		next := filepath.Join(done, name)
		target, err := os.Readlink(string(r) + next)
		if err != nil { // no link; the caller gets other errors when it opens the path
			done = next
			continue
		}
		if links++; links > maxLinks {
			return "", &fs.PathError{Op: "open", Path: path, Err: unix.ELOOP}
		}
		if filepath.IsAbs(target) {
			done = "/"
		}
		rest = target + "/" + rest
	}
	return filepath.Join(string(r), done), nil
}

func (r nodeRoot) readFile(path string) ([]byte, error) {
	at, err := r.resolve(path)
	if err != nil {
		return nil, err
	}
	return os.ReadFile(at)
}

func (r nodeRoot) readDir(path string) ([]fs.DirEntry, error) {
	at, err := r.resolve(path)
	if err != nil {
		return nil, err
	}
	return os.ReadDir(at)
}

// glob returns the paths that match a pattern, in the order of filepath.Glob.
func (r nodeRoot) glob(pattern string) ([]string, error) {
	if !strings.ContainsAny(pattern, `*?[\`) {
		return []string{pattern}, nil
	}
	dirs, err := r.glob(filepath.Dir(pattern))
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, dir := range dirs {
		entries, _ := r.readDir(dir) // filepath.Glob ignores these errors, too
		for _, e := range entries {
			matches, err := filepath.Match(filepath.Base(pattern), e.Name())
			if err != nil {
				return nil, err
			}
			if matches {
				paths = append(paths, filepath.Join(dir, e.Name()))
			}
		}
	}
	return paths, nil
}
