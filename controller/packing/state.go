package packing

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The state of a packing is a folder with small files, from which package publish continues an interrupted transfer:
//
//	pack/<64 hex digits>/<layer>.json    what was sent of the layer
//	pack/<64 hex digits>/<layer>.hashes  the piece hashes of a layer that is not complete
//	copy/<64 hex digits>/<blob>.json
//
// A Pod has no persistent disk, so its hub stores the files in a ConfigMap. A key is the path with '_' instead of '/'.

// maxStateBytes is the maximum total size of the files. A ConfigMap is limited to 1 MiB.
const maxStateBytes = 900 << 10

// stateKeyPattern matches the keys of a state. Paths in a state folder contain no '_', so a key has only one path.
var stateKeyPattern = regexp.MustCompile(`^(pack|copy)_[0-9a-f]{64}_[0-9a-z][0-9a-z-]{0,80}\.(json|hashes)$`)

// stateBlob has the files of one blob: a .json file and, if the blob is not complete, a .hashes file. An incomplete blob
// needs both.
type stateBlob struct {
	files map[string][]byte // by key
	size  int
}

// readState returns the files of a state folder by their keys. If they have more than limit bytes, it leaves out the
// files of some blobs, which the next Pod then sends again. The packing may write to the folder at the same time.
func readState(dir string, limit int) (map[string][]byte, error) {
	names, err := filepath.Glob(filepath.Join(dir, "*", "*", "*.json"))
	if err != nil {
		return nil, err
	}
	var blobs []stateBlob
	for _, name := range names {
		b, err := readStateBlob(dir, name)
		if err != nil {
			return nil, err
		}
		blobs = append(blobs, b)
	}
	return selectStateBlobs(blobs, limit), nil
}

// readStateBlob reads a .json file and the .hashes file beside it, if there is one. The packing writes the .hashes file
// first, so the one that is read here is never older than the .json file.
func readStateBlob(dir, name string) (stateBlob, error) {
	b := stateBlob{files: map[string][]byte{}}
	for _, file := range []string{name, strings.TrimSuffix(name, ".json") + ".hashes"} {
		content, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return b, err
		}
		rel, err := filepath.Rel(dir, file)
		if err != nil {
			return b, err
		}
		b.files[strings.ReplaceAll(filepath.ToSlash(rel), "/", "_")] = content
		b.size += len(content)
	}
	return b, nil
}

// selectStateBlobs returns the files of the blobs that are most useful and fit into limit bytes: first the complete
// blobs, whose files are small, then the partial ones with the most piece hashes. For example, if partial blobs of 220
// and 520 bytes do not both fit, it takes the one of 520 bytes.
func selectStateBlobs(blobs []stateBlob, limit int) map[string][]byte {
	slices.SortStableFunc(blobs, func(a, b stateBlob) int {
		if filesA, filesB := len(a.files), len(b.files); filesA != filesB || filesA < 2 {
			return cmp.Or(cmp.Compare(filesA, filesB), cmp.Compare(a.size, b.size))
		}
		return cmp.Compare(b.size, a.size)
	})
	selected := map[string][]byte{}
	for _, b := range blobs {
		if b.size > limit {
			continue
		}
		limit -= b.size
		maps.Copy(selected, b.files)
	}
	return selected
}

// checkState returns an error for a state that readState cannot have returned.
func checkState(state map[string][]byte) error {
	size := 0
	for key, content := range state {
		if !stateKeyPattern.MatchString(key) {
			return fmt.Errorf("%.200q is not a file of a packing's state", key)
		}
		size += len(content)
	}
	if size > maxStateBytes {
		return fmt.Errorf("the state of the packing has %d bytes, of which %d are allowed", size, maxStateBytes)
	}
	return nil
}

// writeState writes the files that readState returned into an empty folder. It ignores other keys. Package publish
// checks the content of the files.
func writeState(dir string, state map[string][]byte) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for key, content := range state {
		if !stateKeyPattern.MatchString(key) {
			continue
		}
		name := strings.ReplaceAll(key, "_", "/")
		if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
			return fmt.Errorf("restore the state of the packing: %w", err)
		}
		if err := root.WriteFile(name, content, 0o644); err != nil {
			return fmt.Errorf("restore the state of the packing: %w", err)
		}
	}
	return nil
}
