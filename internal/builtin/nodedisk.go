package builtin

import (
	"errors"
	"io/fs"
	"path/filepath"
)

// Names for a registry that uses the disk of a node.
const (
	// NodeAnnotation of the volume names that node.
	NodeAnnotation = "shoal.dev/node"
	// Folder is the volume's folder, below that of the peer.
	Folder = "built-in-registry"
)

// HasImages reports whether a registry has stored a tag other than a RecordTag anywhere below dir. A missing folder has none.
//
// Blobs alone do not count: the tag is written last, so they belong to a deleted image or to an
// upload that has not succeeded. A folder that cannot be read is an error, and never "no images".
func HasImages(dir string) (found bool, err error) {
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		tags := filepath.Dir(path) // distribution has a folder REPOSITORY/_manifests/tags/TAG for each tag
		if filepath.Base(tags) == "tags" && filepath.Base(filepath.Dir(tags)) == "_manifests" && !IsRecordTag(filepath.Base(path)) {
			found = true
			return filepath.SkipAll
		}
		return err
	})
	return found, err
}
