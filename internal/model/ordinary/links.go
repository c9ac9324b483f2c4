package ordinary

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// The names of whiteouts, which delete files of earlier layers (OCI image-spec, layer.md). ".wh.a"
// deletes a. The opaque whiteout deletes everything in its folder.
const (
	whiteout = ".wh."
	opaque   = ".wh..wh..opq"
)

// applyWhiteout deletes what the whiteout name stands for.
func (u *unpacker) applyWhiteout(name string) error {
	dir, base := path.Split(name)
	dir = path.Clean(dir)
	if base != opaque {
		victim := path.Join(dir, strings.TrimPrefix(base, whiteout))
		if victim == dir || path.Dir(victim) != dir {
			return errors.New("is a mark that deletes a file (a whiteout), but names no file in its folder")
		}
		return u.removeEarlier(victim)
	}
	if _, err := u.makeParents(name); err != nil {
		return err
	}
	return u.clearFolder(dir)
}

// clearFolder removes everything below dir that comes from earlier layers.
func (u *unpacker) clearFolder(dir string) error {
	if u.cleared[u.hashPath(dir)] {
		return nil // everything that is left in the folder comes from this layer
	}
	u.cleared[u.hashPath(dir)] = true
	d, err := u.root.Open(dir)
	if err != nil {
		return err
	}
	names, err := d.Readdirnames(-1)
	d.Close()
	if err != nil {
		return err
	}
	for _, n := range names {
		if err := u.removeEarlier(path.Join(dir, n)); err != nil {
			return err
		}
	}
	return nil
}

// removeEarlier removes what earlier layers have at name and below it.
func (u *unpacker) removeEarlier(name string) error {
	// If a folder above name is a link, this is an error. Otherwise a file somewhere else would be
	// removed.
	above, err := u.makeParents(name)
	if err != nil {
		return err
	}
	if u.ofThisLayer[u.hashPath(name)] {
		if above[path.Base(name)] != nil {
			return u.clearFolder(name)
		}
		return nil
	}
	if _, err := u.root.Lstat(name); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return u.removeTree(name)
}

// makeLink creates a hard link to another file of the image.
func (u *unpacker) makeLink(name, to string) error {
	from, err := u.cleanPath(to)
	if err != nil {
		return fmt.Errorf("link to %.200q: %w", to, err)
	}
	info, err := u.root.Lstat(from)
	if err != nil || !info.Mode().IsRegular() {
		return fmt.Errorf("is a link to %.200q, which is not a file of the image", to)
	}
	if _, err := u.makeParents(from); err != nil {
		return err
	}
	return u.root.Link(from, name)
}

// makeSymlink creates a symbolic link that stays inside the image wherever it is mounted. In a
// plain image, absolute targets are relative to the image's root, so they are converted to relative
// ones.
func (u *unpacker) makeSymlink(name, to string) error {
	if to == "" || strings.ContainsRune(to, 0) {
		return errors.New("is a link to nothing")
	}
	dir := path.Dir(name)
	if path.IsAbs(to) {
		if u.image.Kind != Plain {
			return fmt.Errorf("is a link to %.200q, out of the image", to)
		}
		to = strings.Repeat("../", depth(dir)) + strings.TrimLeft(path.Clean(to), "/")
		if to == "" {
			to = "."
		}
	}
	// After Clean, ".." is only at the beginning of the path, where it leads through folders and not through links. A
	// ".." that follows a link could lead out of the image.
	to = path.Clean(to)
	if end := path.Join(dir, to); end == ".." || strings.HasPrefix(end, "../") {
		return fmt.Errorf("is a link to %.200q, out of the image", to)
	}
	return u.root.Symlink(to, name)
}

func depth(dir string) int {
	if dir == "." {
		return 0
	}
	return strings.Count(dir, "/") + 1
}
