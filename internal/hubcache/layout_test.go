package hubcache

import (
	"encoding/json"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	commit  = "c0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ff"
	ofImage = "0123456789012345678901234567890123456789"
)

// layoutOf has a model with names that ModelScope's client uses for itself.
func layoutOf(c Cache) Layout {
	return c.Layout(ofImage+"abcdef", []File{{Path: ".mdl/x"}, {Path: ".msc"}, {Path: "a", IsDir: true}, {Path: "a/b", Size: 3}})
}

// read follows symbolic links. A file of the model contains its path.
func read(l Layout, name string) string {
	files := fstest.MapFS{}
	for name, e := range l {
		files[name] = &fstest.MapFile{Data: []byte(e.Value), Mode: map[Kind]fs.FileMode{Folder: fs.ModeDir, Symlink: fs.ModeSymlink}[e.Kind]}
	}
	text, _ := files.ReadFile(name)
	return string(text)
}

func TestLayout(t *testing.T) {
	const hf, ms = "models--o--m.1/", "models/o--m.1/snapshots/"
	for name, c := range map[string]struct{ commit, revision, path, want string }{
		"no commit":           {"", "", hf + "refs/main", ofImage},
		"main with a tag":     {commit, "v1", hf + "refs/main", commit},
		"commit":              {commit, "", hf + "snapshots/" + commit + "/a/b", "a/b"},
		"the path of 0.2.0":   {commit, "", hf + "snapshots/" + ofImage + "/a/b", "a/b"},
		"pull request":        {commit, "refs/pr/1", hf + "refs/refs/pr/1", commit},
		"short commit":        {commit, "c0ffee", hf + "refs/c0ffee", commit},
		"a commit as a ref":   {commit, commit, hf + "refs/" + commit, commit},
		"seven digits":        {commit, "", hf + "refs/c0ffeec", commit},
		"below seven digits":  {commit, "c0ffeec/x", hf + "refs/c0ffeec/x", commit},
		"below main":          {commit, "main/x", hf + "refs/main", commit},
		"ModelScope's commit": {commit, "", ms + commit + "/a/b", "a/b"},
		"ModelScope's branch": {commit, "a//b/c", ms + "a/b/c/a/b", "a/b"},
		"below master":        {commit, "master/x", ms + "master/x/a/b", ""},
		"the earlier folder":  {"", "", "models/o/m___1/a/b", "a/b"},
	} {
		if got := read(layoutOf(Cache{"o/m.1", "o/m.1", c.commit, c.revision, true, true}), c.path); got != c.want {
			t.Errorf("%s: %s has %q, want %q", name, c.path, got, c.want)
		}
	}
}

func TestOnlyAMissingAdapterIsMarked(t *testing.T) {
	c := Cache{HuggingFaceName: "o/m", Commit: commit, Hints: true}
	for file, want := range map[string]bool{"config.json": true, "a/adapter_config.json": true, "adapter_config.json": false} {
		if _, got := c.Layout(ofImage, []File{{Path: file}})["models--o--m/.no_exist/"+commit+"/adapter_config.json"]; got != want {
			t.Errorf("a model with %s has the mark: %t", file, got)
		}
	}
}

// A node compares the caches of running Pods with their layout, also after an upgrade.
func TestStoredCacheGetsNoHints(t *testing.T) {
	var c Cache
	if err := json.Unmarshal([]byte(`{"huggingFaceName":"o/m","commit":"`+commit+`"}`), &c); err != nil {
		t.Fatal(err)
	}
	for name := range layoutOf(c) {
		if strings.Contains(name, "/refs/") && path.Base(name) != "main" || strings.Contains(name, ".no_exist") || path.Base(name) == "blobs" {
			t.Errorf("%s is new", name)
		}
	}
}

func TestBlobsAreOnlyInNewCaches(t *testing.T) {
	for stored, want := range map[string]bool{`"hints":true`: false, `"hints":true,"blobs":true`: true} {
		var c Cache
		if err := json.Unmarshal([]byte(`{"huggingFaceName":"o/m",`+stored+`}`), &c); err != nil {
			t.Fatal(err)
		}
		if entry, got := layoutOf(c)["models--o--m/blobs"]; got != want || entry.Kind != Folder {
			t.Errorf("%s: %v, %t", stored, entry, got)
		}
	}
}

// FuzzLayout: whatever is valid shows the files, and keeps each folder complete in itself.
func FuzzLayout(f *testing.F) {
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"main", "master", "a", "/", "/", ".", "-", commit}
	text := func() (s string) {
		for range 1 + random.IntN(4) {
			s += parts[random.IntN(len(parts))]
		}
		return s
	}
	for range 200 {
		f.Add(text(), "v1")
		f.Add("o/m", text())
	}
	f.Fuzz(func(t *testing.T, name, revision string) {
		c := Cache{name, name, commit, revision, true, true}
		if name == "" || c.Validate() != nil {
			return
		}
		l, folders := layoutOf(c), append(HuggingFace.Folders(name), ModelScope.Folders(name)...)
		folderOf := func(at string) int {
			return slices.IndexFunc(folders, func(folder string) bool { return strings.HasPrefix(at, folder+"/") })
		}
		for at, e := range l {
			parent, known := l[path.Dir(at)]
			if !fs.ValidPath(at) || !known || parent.Kind != Folder || e.Kind != Folder && folderOf(at) < 0 {
				t.Errorf("%s is out of place", at)
			}
			if e.Kind == Symlink && folderOf(path.Join(path.Dir(at), e.Value)) != folderOf(at) {
				t.Errorf("%s leads to %s", at, e.Value)
			}
		}
		for _, h := range []Hub{HuggingFace, ModelScope} {
			if read(l, h.Files(name)+"/a/b") != "a/b" {
				t.Errorf("%s does not show the files", h.Files(name))
			}
		}
	})
}
