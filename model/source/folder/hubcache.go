package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// hubCache is the cache of Hugging Face's client, of which the folder is a snapshot (huggingface_hub,
// "Understand caching"):
//
//	models--ORG--NAME/refs/main              the newest revision
//	models--ORG--NAME/snapshots/REV/config.json -> ../../blobs/HASH
//
// The zero value means that the folder is not a snapshot.
type hubCache struct {
	blobs string // the folder with the files' contents; absolute, without links
}

// openHubCache returns the folder with the model's files. That is dir itself, or its newest snapshot
// if dir is the whole cache of a model.
func openHubCache(dir string) (string, hubCache, error) {
	isDir := func(parts ...string) bool {
		info, err := os.Stat(filepath.Join(parts...))
		return err == nil && info.IsDir()
	}
	if strings.HasPrefix(filepath.Base(dir), "models--") && isDir(dir, "snapshots") && isDir(dir, "blobs") {
		snapshot, err := newestSnapshot(dir)
		if err != nil {
			return "", hubCache{}, err
		}
		dir = snapshot
	}
	model := filepath.Dir(filepath.Dir(dir))
	if filepath.Base(filepath.Dir(dir)) != "snapshots" || !isDir(model, "blobs") {
		return dir, hubCache{}, nil
	}
	blobs, err := filepath.EvalSymlinks(filepath.Join(model, "blobs"))
	return dir, hubCache{blobs}, err
}

// newestSnapshot returns the snapshot that refs/main names, or the only one.
func newestSnapshot(model string) (string, error) {
	all, err := os.ReadDir(filepath.Join(model, "snapshots"))
	if err != nil {
		return "", err
	}
	var names []string
	for _, e := range all {
		names = append(names, e.Name())
	}
	main, err := os.ReadFile(filepath.Join(model, "refs", "main"))
	name := strings.TrimSpace(string(main))
	switch {
	case err == nil && slices.Contains(names, name):
	case len(names) == 1:
		name = names[0]
	default:
		return "", fmt.Errorf("%s holds %d snapshots: name one of them, %s", model, len(names), filepath.Join(model, "snapshots", "REVISION"))
	}
	return filepath.Join(model, "snapshots", name), nil
}

// blobName returns the name of the blob at the path target, if the blob belongs to this cache.
func (h hubCache) blobName(target string) (string, bool) {
	if h.blobs == "" || filepath.Dir(target) != h.blobs {
		return "", false
	}
	return filepath.Base(target), true
}

var sha256Name = regexp.MustCompile(`^[0-9a-f]{64}$`)

// blobChecksum returns the checksum in a blob's name, as in model.File. Large files are named by their
// sha256. Small ones are named by git's hash, for which it returns "".
func blobChecksum(blob string) string {
	if !sha256Name.MatchString(blob) {
		return ""
	}
	return "sha256:" + blob
}

// findUnfinished returns the files below dir that Hugging Face's client has not completed.
func findUnfinished(dir string) ([]string, error) {
	if dir == "" {
		return nil, nil
	}
	var found []string
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && filepath.Ext(name) == ".incomplete" {
			found = append(found, name)
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return found, err
}
