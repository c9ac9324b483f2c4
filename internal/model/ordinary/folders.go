package ordinary

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// folder holds the subfolders that have been created in a folder, by name.
type folder map[string]folder

// unpackFolder creates a folder. In a plain image it replaces a file of the same name from an
// earlier layer.
func (u *unpacker) unpackFolder(name string) error {
	u.ofThisLayer[u.hashPath(name)] = true
	above, err := u.makeParents(name)
	if err != nil || above[path.Base(name)] != nil {
		return err
	}
	if err := u.removeOld(name); err != nil {
		return err
	}
	_, err = u.makeFolder(above, name)
	return err
}

// makeFolder creates the folder `name` in the parent folder `above`.
func (u *unpacker) makeFolder(above folder, name string) (folder, error) {
	if err := u.countName(path.Base(name)); err != nil {
		return nil, err
	}
	made := folder{}
	above[strings.Clone(path.Base(name))] = made // name would keep its whole tar header in memory
	return made, u.root.Mkdir(name, 0o755)
}

// makeParents creates the missing parent folders of name, and returns the direct parent. It returns an error if one of
// them is a link, because a file written through a link could end up anywhere. os.Root would only make sure that the
// file stays in the target folder.
func (u *unpacker) makeParents(name string) (folder, error) {
	at := u.folders
	for end, c := range name {
		if c != '/' {
			continue
		}
		dir := name[:end]
		u.ofThisLayer[u.hashPath(dir)] = true
		next := at[path.Base(dir)]
		if next == nil {
			_, err := u.root.Lstat(dir)
			if err == nil {
				return nil, fmt.Errorf("%q above it is no folder", dir)
			}
			if !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			next, err = u.makeFolder(at, dir)
			if err != nil {
				return nil, err
			}
		}
		at = next
	}
	return at, nil
}

// removeOld removes what an earlier layer has at name, so that something else can be created there.
func (u *unpacker) removeOld(name string) error {
	_, err := u.root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if u.image.Kind != Plain {
		return errors.New("is there already")
	}
	return u.removeTree(name)
}

// removeTree removes name and everything below it. The folders above it must exist.
func (u *unpacker) removeTree(name string) error {
	above, err := u.makeParents(name)
	if err != nil {
		return err
	}
	delete(above, path.Base(name))
	return u.root.RemoveAll(name)
}

// makeReadOnly makes the folders below dir read-only.
func (u *unpacker) makeReadOnly(dir string, in folder) error {
	for name, below := range in {
		at := path.Join(dir, name)
		if err := errors.Join(u.makeReadOnly(at, below), u.opts.CheckChmod(u.root.Chmod(at, 0o555))); err != nil {
			return err
		}
	}
	return nil
}
