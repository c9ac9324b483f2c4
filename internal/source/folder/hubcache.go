package folder

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// hubCache is the cache of Hugging Face's client, of which the folder is a snapshot (huggingface_hub,
// "Understand caching"):
//
//	models--ORG--NAME/refs/main              the newest revision
//	models--ORG--NAME/snapshots/REV/config.json -> ../../blobs/HASH
//	models--ORG--NAME/blobs/HASH             a file, or a link to ../../blobs/XX/XETHASH
//
// The last form is the store that all models share (huggingface_hub, utils/_shared_blobs.py). The
// zero value means that the folder is not in a snapshot.
type hubCache struct {
	blobs, shared string // absolute, without links; "" if there is no such folder
	// moved says that the model's blobs folder is a link, for example to a larger disk.
	moved bool
	// gitSHA256 says that the commit has 64 digits, as git's hashes of the small files then have.
	gitSHA256 bool
}

// snapshotOf returns the folder with the model's files. That is dir itself, or its newest snapshot
// if dir is the whole cache of a model.
func snapshotOf(dir string, rules model.Rules) (string, error) {
	cache := dir
	if rules != model.Rules1 && filepath.Base(dir) == "snapshots" {
		cache = filepath.Dir(dir)
	}
	knowsModelScope := cmp.Or(rules, model.CurrentRules) >= model.Rules3
	var newest string
	switch {
	case isModelCache(cache, rules):
		main, _ := userinput.ReadFile(filepath.Join(cache, "refs", "main"), userinput.MaxSettings)
		newest = strings.TrimSpace(string(main))
	case knowsModelScope && isModelScopeCache(cache):
		newest = "master"
	default:
		return dir, nil
	}
	snapshot, err := findSnapshot(cache, newest)
	if err != nil {
		return "", err
	}
	target, err := filepath.EvalSymlinks(snapshot)
	if _, inside := below(cache, target); err == nil && !inside {
		err = fmt.Errorf("%s is a link out of the cache, to %s: name that folder instead", snapshot, target)
	}
	return target, err
}

// isModelCache reports whether dir is the cache of one model. Where links are not possible, the client
// leaves the folder blobs empty, and a copy of the cache may lack it.
func isModelCache(dir string, rules model.Rules) bool {
	return strings.HasPrefix(filepath.Base(dir), "models--") && isDir(dir, "snapshots") &&
		(rules != model.Rules1 || isDir(dir, "blobs"))
}

// isModelScopeCache reports whether dir is OWNER--NAME in the cache of ModelScope's present client.
// Such a folder shows nothing but its snapshots.
func isModelScopeCache(dir string) bool {
	if !strings.Contains(filepath.Base(dir), "--") || !isDir(dir, "snapshots") {
		return false
	}
	entries, err := os.ReadDir(dir)
	isOther := func(e os.DirEntry) bool { return e.Name() != "snapshots" && !strings.HasPrefix(e.Name(), ".") }
	return err == nil && !slices.ContainsFunc(entries, isOther)
}

// findHubCache returns the cache in one of whose snapshots dir lies, without folders that are not
// allowed.
func findHubCache(dir string, allowed func(abs string) bool) hubCache {
	blobsOf := func(parent string) string {
		if abs, err := filepath.EvalSymlinks(filepath.Join(parent, "blobs")); err == nil && allowed(abs) {
			return abs
		}
		return ""
	}
	for snapshot := dir; snapshot != filepath.Dir(snapshot); snapshot = filepath.Dir(snapshot) {
		dir := filepath.Dir(snapshot)
		if cache := filepath.Dir(dir); filepath.Base(dir) == "snapshots" && isDir(cache, "blobs") {
			h := hubCache{blobs: blobsOf(cache), shared: blobsOf(filepath.Dir(cache))}
			h.moved = h.blobs != filepath.Join(cache, "blobs")
			h.gitSHA256 = sha256Name.MatchString(filepath.Base(snapshot))
			return h
		}
	}
	return hubCache{}
}

// findSnapshot returns the snapshot with this name, or the only one.
func findSnapshot(cache, name string) (string, error) {
	all, err := os.ReadDir(filepath.Join(cache, "snapshots"))
	if err != nil {
		return "", err
	}
	var names []string
	for _, e := range all {
		names = append(names, e.Name())
	}
	switch {
	case slices.Contains(names, name):
	case len(names) == 1:
		name = names[0]
	default:
		return "", fmt.Errorf("%s holds %d snapshots: name one of them, %s", cache, len(names), filepath.Join(cache, "snapshots", "REVISION"))
	}
	return filepath.Join(cache, "snapshots", name), nil
}

// findBlob reports whether target, where link ends, is a blob of this cache. checksum may be "".
func (h hubCache) findBlob(link, target string) (checksum string, ok bool) {
	dir, name := filepath.Dir(target), filepath.Base(target)
	if dir == h.blobs {
		return h.blobChecksum(name), !h.moved || hashName.MatchString(name)
	}
	if !sha256Name.MatchString(name) || dir != filepath.Join(h.shared, name[:2]) {
		return "", false
	}
	// The shared name is no sha256, although it looks like one. The model's own blob has the sha256.
	first, _ := os.Readlink(link)
	own := filepath.Base(first)
	if end, err := filepath.EvalSymlinks(filepath.Join(h.blobs, own)); err != nil || end != target {
		return "", true
	}
	return h.blobChecksum(own), true
}

var hashName = regexp.MustCompile(`^[0-9a-f]{32,64}$`)

var sha256Name = regexp.MustCompile(`^[0-9a-f]{64}$`)

// maxInGit is the size above which Hugging Face takes a file only into its storage for large files.
const maxInGit = 10 << 20

// blobChecksum returns the checksum in a blob's name, as in model.File. Large files are named by their
// sha256. Small ones are named by git's hash, for which it returns "".
func (h hubCache) blobChecksum(blob string) string {
	if !sha256Name.MatchString(blob) {
		return ""
	}
	if h.gitSHA256 { // only the size tells the two kinds of names apart
		if info, err := os.Stat(filepath.Join(h.blobs, blob)); err != nil || info.Size() <= maxInGit {
			return ""
		}
	}
	return "sha256:" + blob
}

// unfinished returns the blobs that Hugging Face's client or llama.cpp has not completed.
func (h hubCache) unfinished() []string {
	var names []string
	entries, _ := os.ReadDir(h.blobs) // the model itself may still be readable
	for _, e := range entries {
		if ext := filepath.Ext(e.Name()); ext == ".incomplete" || ext == ".downloadInProgress" {
			names = append(names, e.Name())
		}
	}
	return names
}

// unfinishedLarge returns the paths of the unfinished blobs of large files, unless a later download
// has completed them.
func (h hubCache) unfinishedLarge() (paths []string) {
	for _, name := range h.unfinished() {
		blob, _, _ := strings.Cut(name, ".")
		if _, err := os.Stat(filepath.Join(h.blobs, blob)); err != nil && sha256Name.MatchString(blob) {
			paths = append(paths, filepath.Join(h.blobs, name))
		}
	}
	return paths
}
