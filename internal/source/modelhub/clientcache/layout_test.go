package clientcache

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf8"
)

const (
	commit     = "c0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ff"
	ofImage    = "0123456789012345678901234567890123456789"
	longCommit = commit + "0123456789abcdef01234567"
)

// layoutOf has a model with names that ModelScope's client uses for itself.
func layoutOf(c Cache) Layout {
	return c.Layout(ofImage+"abcdef", []File{{Path: ".mdl/x"}, {Path: ".msc"}, {Path: "a", IsDir: true}, {Path: "a/b", Size: 3}})
}

// newCache has all that a node adds to a new cache.
func newCache(name, commit, revision string) Cache {
	return Cache{HuggingFaceName: name, ModelScopeName: name, Commit: commit, Revision: revision, Hints: true, Blobs: true, Notes: true}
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
		"as it is spelt":      {"", "", "models/o/m.1/a/b", "a/b"},
		"64 digits":           {longCommit, "", hf + "snapshots/" + longCommit + "/a/b", "a/b"},
		"64 at ModelScope":    {longCommit, longCommit, ms + longCommit + "/a/b", "a/b"},
	} {
		if got := read(layoutOf(newCache("o/m.1", c.commit, c.revision)), c.path); got != c.want {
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

func TestCommitHas40Or64Digits(t *testing.T) {
	for digits := 1; digits <= 65; digits++ {
		err := Cache{Commit: strings.Repeat("a", digits)}.Validate()
		if want := digits == 40 || digits == 64; (err == nil) != want {
			t.Errorf("%d digits: %v", digits, err)
		}
	}
}

func TestOneSnapshot(t *testing.T) {
	for _, known := range []string{"", commit} {
		c := newCache("o/m", known, "")
		c.OneSnapshot = true
		var snapshots []string
		for name := range layoutOf(c) {
			if path.Dir(name) == "models--o--m/snapshots" {
				snapshots = append(snapshots, path.Base(name))
			}
		}
		if !slices.Equal(snapshots, []string{cmp.Or(known, ofImage)}) {
			t.Errorf("with the commit %q: %q", known, snapshots)
		}
	}
}

func TestAbsentFilesAreNoted(t *testing.T) {
	files := []File{{Path: "tokenizer.json"}, {Path: "tokenizer/tokenizer_config.json"}, {Path: "unet/config.json"}, {Path: "images/a.png"}}
	l := newCache("o/m", commit, "").Layout(ofImage, files)
	for name, want := range map[string]bool{
		"config.json": true, "tokenizer/config.json": true, "chat_template.jinja": true, "unet/adapter_config.json": true,
		"tokenizer.json": false, "unet/config.json": false, "images/config.json": false,
	} {
		if _, got := l["models--o--m/.no_exist/"+commit+"/"+name]; got != want {
			t.Errorf("%s has a note: %t", name, got)
		}
	}
}

func TestAbsentFilesAreBounded(t *testing.T) {
	var files []File
	for i := range 1000 {
		files = append(files, File{Path: fmt.Sprintf("checkpoint-%d/tokenizer.json", i)})
	}
	if absent := absentFiles(files); len(absent) != maxNotes || !slices.Contains(absent, "checkpoint-999/config.json") {
		t.Errorf("%d notes, the last one is %s", len(absent), absent[len(absent)-1])
	}
}

// A node would otherwise take the caches of running Pods for damaged.
func TestStoredCacheKeepsItsLayout(t *testing.T) {
	l := layoutOf(Cache{HuggingFaceName: "o/m.1", ModelScopeName: "o/m.1", Commit: commit, Hints: true, Blobs: true})
	const want = `{"files":{".mdl/x":{"size":0,"blob_id":""},".msc":{"size":0,"blob_id":""},"a/b":{"size":3,"blob_id":""}},"format_version":1}`
	if got := read(l, "models--o--m.1/trees/"+ofImage+".json"); got != want {
		t.Errorf("the listing is %s", got)
	}
	for _, name := range []string{"models/o/m.1", "models/o--m.1/.tree.json", "models--o--m.1/.no_exist/" + commit + "/config.json"} {
		if _, has := l[name]; has {
			t.Errorf("%s is new", name)
		}
	}
}

// The hashes of the pointers are those of git hash-object, in both formats.
func TestListingHasChecksums(t *testing.T) {
	sum := strings.Repeat("5", 64)
	for commit, ofPointer := range map[string]string{commit: "5f13ac54554c362b2dd1c163261b6d9d376ba227", longCommit: "359c7dd5104855ed86d8c472d11d3548ccbfbbe26ba5921183491286f3af1655"} {
		c := newCache("o/m", commit, "")
		c.Checksums = map[string]Checksum{"a/b": {SHA256: sum}, ".msc": {SHA256: sum, GitBlob: "b10b"}}
		large := Listed{Size: 3, BlobID: ofPointer, SHA256: sum, LFSSize: new(int64(3))}
		l, err := ParseListing([]byte(read(layoutOf(c), HuggingFace.Listing("o/m", commit))))
		if want := (map[string]Listed{"a/b": large, ".msc": {BlobID: "b10b"}, ".mdl/x": {}}); err != nil || !reflect.DeepEqual(l.Files, want) {
			t.Errorf("Hugging Face: %+v, %v", l, err)
		}
		if l, err = ParseListing([]byte(read(layoutOf(c), ModelScope.Listing("o/m", commit)))); err != nil || l.Files[".msc"].SHA256 != sum {
			t.Errorf("ModelScope: %+v, %v", l, err)
		}
	}
}

// FuzzListing: a file is found again with its checksum, whatever its name is.
func FuzzListing(f *testing.F) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 50 {
		f.Add(string([]rune{random.Int32N(128), random.Int32N(0xd000)}), random.Int64())
	}
	f.Fuzz(func(t *testing.T, name string, size int64) {
		_, _ = ParseListing([]byte(name))
		c := Cache{Checksums: map[string]Checksum{name: {SHA256: "5"}}}
		l, err := ParseListing([]byte(c.listing(HuggingFace, []File{{Path: name, Size: size}})))
		isFound := l.Files[name].SHA256 == "5" && l.Files[name].Size == size
		if err != nil || isFound != utf8.ValidString(name) {
			t.Errorf("%+v, %v", l, err)
		}
	})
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
		c := newCache(name, commit, revision)
		if name == "" || c.Validate() != nil {
			return
		}
		l, folders := layoutOf(c), append(HuggingFace.Folders(name), ModelScope.Folders(name)...)
		folderOf := func(at string) int {
			return slices.IndexFunc(folders, func(folder string) bool { return strings.HasPrefix(at, folder+"/") })
		}
		for at, e := range l {
			if folder, isAlias := ModelScope.Aliases(name)[at]; isAlias && path.Join(path.Dir(at), e.Value) == folder {
				continue
			}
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
