package folder

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// hub creates the cache of a model as Hugging Face's client does, with a snapshot for each
// revision.
func hub(t *testing.T, revisions map[string]map[string]string) string {
	t.Helper()
	root := filepath.Join(t.TempDir(), "hub", "models--org--name")
	for revision, files := range revisions {
		for name, content := range files {
			blob := digest.FromString(content).Encoded()
			if len(content) < 100 { // small files are named by git's hash
				blob = blob[:40]
			}
			write(t, filepath.Join(root, "blobs", blob), content)
			at := filepath.Join(root, "snapshots", revision, name)
			if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
				t.Fatal(err)
			}
			up := strings.Repeat("../", strings.Count(name, "/")+2)
			if err := os.Symlink(up+"blobs/"+blob, at); err != nil {
				t.Fatal(err)
			}
		}
	}
	return root
}

func TestHubCache(t *testing.T) {
	weights := strings.Repeat("w", 1000)
	root := hub(t, map[string]map[string]string{
		"abc": {"config.json": "{}", "sub/model.safetensors": weights},
		"old": {"config.json": "[]"},
	})
	want := map[string]model.File{
		"config.json":           {Path: "config.json", Size: 2},
		"sub/model.safetensors": {Path: "sub/model.safetensors", Size: 1000, Checksum: digest.FromString(weights).String()},
	}
	write(t, filepath.Join(root, "refs", "main"), "abc")
	for _, dir := range []string{root, filepath.Join(root, "snapshots", "abc")} {
		d, files := list(t, dir, "")
		for name, f := range files {
			f.Revision = ""
			files[name] = f
		}
		if diff := cmp.Diff(want, files); diff != "" {
			t.Errorf("%s: %s", dir, diff)
		}
		r, err := d.Open(t.Context(), "sub/model.safetensors", 999, readahead.Caller{})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if rest, err := io.ReadAll(r); err != nil || string(rest) != "w" {
			t.Errorf("read %q, %v", rest, err)
		}
	}
	if err := os.Remove(filepath.Join(root, "refs", "main")); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(root, Config{}); err == nil || !strings.Contains(err.Error(), "holds 2 snapshots") {
		t.Errorf("a cache of two snapshots: %v", err)
	}
	// A link from the snapshot to anything else than its blobs is rejected.
	secret := filepath.Join(root, "secret")
	write(t, secret, "x")
	if err := os.Symlink(secret, filepath.Join(root, "snapshots", "abc", "link")); err != nil {
		t.Fatal(err)
	}
	d, err := Open(filepath.Join(root, "snapshots", "abc"), Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.List(t.Context()); err == nil || !strings.Contains(err.Error(), "link out of") {
		t.Errorf("a link out of the cache: %v", err)
	}
}

// In a repository with SHA-256, the name of a small blob has 64 digits too, but is no hash of its content alone.
func TestHubCacheWithLongCommit(t *testing.T) {
	commit, weights := strings.Repeat("c", 64), strings.Repeat("w", maxInGit+1)
	root := hub(t, map[string]map[string]string{commit: {"sub/config.json": strings.Repeat(" ", 100), "sub/model.safetensors": weights}})
	for prefix, dir := range map[string]string{"sub/": root, "": filepath.Join(root, "snapshots", commit, "sub")} {
		_, files := list(t, dir, "")
		if files[prefix+"config.json"].Checksum != "" || files[prefix+"model.safetensors"].Checksum != digest.FromString(weights).String() {
			t.Errorf("%s: %v", dir, files)
		}
	}
}

// TestToolFiles checks that files of git and of the hubs' clients are left out.
func TestToolFiles(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{
		"config.json", ".gitattributes", "sub/.git/config", ".git/config", ".git/lfs/objects/aa", ".cache/huggingface/download/x.metadata",
		".msc", ".mdl", ".DS_Store", "sub/model.bin", "original/params.json", "logs/empty/.DS_Store",
	} {
		write(t, filepath.Join(root, name), "x")
	}
	d, err := Open(root, Config{Files: source.Globs{Exclude: []string{"original/**"}}})
	if err != nil {
		t.Fatal(err)
	}
	files, err := d.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, f := range files {
		names[f.Path] = true
	}
	if diff := cmp.Diff([]string{".gitattributes", "config.json", "sub/model.bin"}, slices.Sorted(maps.Keys(names))); diff != "" {
		t.Error(diff)
	}
	if w := d.Warnings(); len(w) != 1 || !strings.Contains(w[0], `: "logs", "logs/empty" (`) {
		t.Errorf("empty directories are told as %s", w)
	}
}

func TestUnfinishedDownloads(t *testing.T) {
	local := t.TempDir()
	write(t, filepath.Join(local, "config.json"), "{}")
	d, _ := list(t, local, "")
	if left, err := d.Unfinished(); err != nil || len(left) > 0 {
		t.Errorf("a complete download: %v %v", left, err)
	}
	write(t, filepath.Join(local, ".cache/huggingface/download/xyz.incomplete"), "")
	if left, err := d.Unfinished(); err != nil || len(left) != 1 {
		t.Errorf("an unfinished one: %v %v", left, err)
	}

	// An unfinished download in the cache may belong to another revision.
	snapshot := hub(t, map[string]map[string]string{"abc": {"config.json": "{}"}})
	write(t, filepath.Join(snapshot, "blobs", "abc.incomplete"), "")
	d, err := Open(snapshot, Config{})
	if err != nil {
		t.Fatal(err)
	}
	if files, err := d.List(t.Context()); err != nil || len(files) != 1 || !strings.Contains(strings.Join(d.Warnings(), ""), "abc.incomplete") {
		t.Errorf("%v, %v, and the warnings %s", files, err, d.Warnings())
	}
	if left, err := d.Unfinished(); err != nil || len(left) > 0 {
		t.Errorf("a snapshot is refused because of %v, %v", left, err)
	}
}

// TestWeightsStillDownloading: a model with one file of weights has no index that would miss it.
func TestWeightsStillDownloading(t *testing.T) {
	long := strings.NewReplacer("SUM", strings.Repeat("a", 64), "REV", "models--m/snapshots/r", "BLOBS", "models--m/blobs")
	for name, tc := range map[string]struct {
		entries, open string
		include       []string
		refused       bool
	}{
		"no weights yet":             {"BLOBS/SUM.incomplete", "models--m", nil, true},
		"a name for each process":    {"BLOBS/SUM.1a2b3c4d.incomplete", "REV", nil, true},
		"a later download has ended": {"BLOBS/SUM.1a2b3c4d.incomplete BLOBS/SUM", "REV", nil, false},
		"only a projector":           {"BLOBS/SUM.downloadInProgress REV/mmproj-F16.gguf", "REV", nil, true},
		"other weights":              {"BLOBS/SUM.incomplete REV/w.gguf", "REV", nil, false},
		"only some files":            {"BLOBS/SUM.incomplete", "REV", []string{"*.json"}, false},
		"only a folder":              {"BLOBS/SUM.incomplete", "REV/tokenizer", nil, false},
	} {
		root := tree(t, long.Replace("REV/tokenizer/t.json "+tc.entries))
		s, err := Open(filepath.Join(root, long.Replace(tc.open)), Config{Files: source.Globs{Include: tc.include}})
		if err == nil {
			_, err = s.List(t.Context())
		}
		if err != nil {
			t.Fatal(name, err)
		}
		if left, err := s.Unfinished(); err != nil || (len(left) == 1) != tc.refused {
			t.Errorf("%s: %q, %v", name, left, err)
		}
	}
}

func TestCacheOfModelScope(t *testing.T) {
	for _, tc := range []struct{ entries, open, want, rules2 string }{
		{"o--m/snapshots/master/w o--m/snapshots/v1/x", "o--m", "w", "snapshots/master/w snapshots/v1/x"},
		{"o--m/snapshots/v1/x", "o--m/snapshots", "x", "v1/x"},
		{"run--1/snapshots/master/w run--1/config.json", "run--1", "config.json snapshots/master/w", "config.json snapshots/master/w"},
	} {
		dir := filepath.Join(tree(t, tc.entries), tc.open)
		for rules, want := range map[model.Rules]string{model.Rules2: tc.rules2, model.Rules3: tc.want} {
			cfg := Config{Files: source.Globs{Rules: rules}}
			if got, err := describe(t, dir, cfg); got != want {
				t.Errorf("%s by rules %d: %q, %v", tc.open, rules, got, err)
			}
			if s, err := Open(dir, cfg); err != nil || (s.ChangedByRules() != "") != (want != tc.rules2) {
				t.Errorf("%s by rules %d does not report its change: %v", tc.open, rules, err)
			}
		}
	}
	_, err := Open(filepath.Join(tree(t, "o--m/snapshots/v1/w o--m/snapshots/v2/w"), "o--m"), Config{})
	if err == nil || !strings.Contains(err.Error(), "holds 2 snapshots") {
		t.Errorf("two snapshots: %v", err)
	}
}

func TestCacheWithoutLinks(t *testing.T) {
	root := tree(t, "models--m/snapshots/r/w")
	for _, tc := range []struct{ open, rules1 string }{{"models--m", "snapshots/r/w"}, {"models--m/snapshots", "r/w"}} {
		for rules, want := range map[model.Rules]string{model.Rules1: tc.rules1, model.Rules2: "w"} {
			if got, err := describe(t, filepath.Join(root, tc.open), Config{Files: source.Globs{Rules: rules}}); got != want {
				t.Errorf("%s by rules %d: %q, %v", tc.open, rules, got, err)
			}
		}
	}
}
