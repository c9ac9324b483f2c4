package folder

import (
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// tree creates files with the content "x", and links for entries of the form "name>target". An
// absolute target lies in the returned folder.
func tree(t *testing.T, entries string) string {
	t.Helper()
	root, err := filepath.EvalSymlinks(t.TempDir())
	for entry := range strings.FieldsSeq(entries) {
		name, target, isLink := strings.Cut(entry, ">")
		name = filepath.Join(root, name)
		write(t, name, "x")
		if strings.HasPrefix(target, "/") {
			target = root + target
		}
		if isLink {
			err = errors.Join(err, os.Remove(name), os.Symlink(target, name))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// describe reads all files. It returns their paths and checksums, with "*" for programs.
func describe(t *testing.T, root string, cfg Config) (string, error) {
	t.Helper()
	s, err := Open(root, cfg)
	if err != nil {
		return "", err
	}
	files, err := s.List(t.Context())
	var all []string
	for _, f := range files {
		r, err := s.Open(t.Context(), f.Path, 0, readahead.Caller{})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); errors.Join(err, r.Close()) != nil || int64(len(got)) != f.Size {
			t.Errorf("%s: %q, %v", f.Path, got, err)
		}
		if f.Executable {
			f.Path += "*"
		}
		all = append(all, strings.TrimSpace(f.Path+" "+f.Checksum))
	}
	return strings.Join(all, " "), err
}

func TestLinksAndSingleFiles(t *testing.T) {
	long := strings.NewReplacer("SUM", strings.Repeat("a", 64), "XET", strings.Repeat("c", 64), "REV", "models--m/snapshots/r")
	const cache = "blobs/cc/XET models--m/blobs/SUM>../../blobs/cc/XET REV/q/w>../../../blobs/SUM"
	for name, tc := range map[string]struct {
		entries, open, within string
		want                  string // "" if a link leads out
	}{
		"an absolute link":               {"m/a m/b>/m/a", "m", "", "a b"},
		"a link to a folder":             {"m/a/f m/b>a", "m", "", "a/f b/f"},
		"a folder outside":               {"m2/f m/b>../m2", "m", "", ""},
		"a link to .git":                 {"m/.git/config m/b>.git", "m", "", ""},
		"one file":                       {"m/[a] m/a m/bad>nowhere", "m/[a]", "", "[a]"},
		"one link":                       {"blob m/w>../blob", "m/w", "", "w"},
		"one link out of a volume":       {"blob m/w>../blob", "m/w", "m", ""},
		"shared blobs":                   {cache, "models--m", "", "q/w sha256:SUM"},
		"a folder of a snapshot":         {cache, "REV/q", "", "w sha256:SUM"},
		"a file of a snapshot":           {cache, "REV/q/w", "", "w sha256:SUM"},
		"a direct link to a shared blob": {cache + " REV/d>/blobs/cc/XET", "REV/d", "", "d"},
		"shared blobs out of a volume":   {cache, "REV", "models--m", ""},
		"a blob that leads out":          {"token models--m/blobs/SUM>/token REV/w>../../blobs/SUM", "REV", "", ""},
		"moved blobs":                    {"d/SUM models--m/blobs>/d REV/w>../../blobs/SUM", "REV", "", "w sha256:SUM"},
		"moved out of a volume":          {"d/SUM models--m/blobs>/d REV/w>../../blobs/SUM", "REV", "models--m", ""},
		"blobs that are other files":     {"d/token models--m/blobs>/d REV/w>../../blobs/token", "REV", "", ""},
		"a snapshot that leads out":      {"d/token models--m/blobs/SUM REV>/d", "models--m", "", ""},
	} {
		root := tree(t, long.Replace(tc.entries))
		var cfg Config
		if tc.within != "" {
			cfg.Within = filepath.Join(root, tc.within)
		}
		got, err := describe(t, filepath.Join(root, long.Replace(tc.open)), cfg)
		if got != long.Replace(tc.want) || got == "" && (err == nil || !strings.Contains(err.Error(), "link out of")) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

func TestProgramsAndLinksByRules(t *testing.T) {
	root := tree(t, "d/a.bin link>d lost+found/b.bin")
	write(t, filepath.Join(root, "run.sh"), "#!/bin/sh\n")
	write(t, filepath.Join(root, "text.sh"), "#!/bin/sh\n")
	for _, name := range []string{"run.sh", "d/a.bin"} {
		if err := os.Chmod(filepath.Join(root, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for rules, want := range map[model.Rules]string{
		model.Rules1: "d/a.bin lost+found/b.bin run.sh text.sh",
		model.Rules2: "d/a.bin link/a.bin run.sh* text.sh",
	} {
		if got, err := describe(t, root, Config{Files: source.Globs{Include: []string{"*.*"}, Rules: rules}}); got != want {
			t.Errorf("rules %d: %q, %v", rules, got, err)
		}
	}
}

func TestUnreadableFolders(t *testing.T) {
	root := tree(t, "a")
	if err := errors.Join(os.Mkdir(root+"/lost+found", 0), os.Mkdir(root+"/private", 0)); err != nil {
		t.Fatal(err)
	}
	if got, err := describe(t, root, Config{Files: source.Globs{Exclude: []string{"private"}}}); got != "a" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestDownloadsOfModelScope(t *testing.T) {
	for _, file := range []string{"o/m___5/._____temp/w", "o/m___5/sub/._____temp/w", "._____temp/o/m.5/w"} {
		s, _ := list(t, filepath.Join(tree(t, "o/m___5/config.json "+file), "o/m___5"), "")
		if left, err := s.Unfinished(); err != nil || len(left) != 1 {
			t.Errorf("%s: %q, %v", file, left, err)
		}
	}
}

// TestChecksumFile begins with one object for all files, as earlier releases wrote it.
func TestChecksumFile(t *testing.T) {
	c := newChecksumCache(t.TempDir(), "/m", slog.New(slog.DiscardHandler))
	want := map[string]cachedChecksum{"a": {SHA256: digest.FromString("a")}, "b": {SHA256: digest.FromString("b")}}
	old, _ := json.Marshal(want)
	write(t, c.file, string(old))
	for size := range int64(10) {
		want["b"] = cachedChecksum{identity{Size: size}, digest.FromString("new")}
		if err := c.add(maps.All(map[string]cachedChecksum{"b": want["b"]})); err != nil {
			t.Fatal(err)
		}
	}
	for _, lines := range []int{10, 2} { // the first load drops replaced entries
		raw, _ := os.ReadFile(c.file)
		if got := c.load(); !maps.Equal(got, want) || strings.Count(string(raw), "\n") != lines {
			t.Errorf("%v from %s", got, raw)
		}
	}
}

// TestLinkedFolderWithChosenFiles: the patterns do not match the link itself, so List accepts it.
func TestLinkedFolderWithChosenFiles(t *testing.T) {
	const linked = "m/a.json shared/w.pt m/enc>/shared"
	for name, c := range map[string]struct{ entries, include, exclude, within, want string }{
		"by extension":           {entries: linked, include: "*.json *.pt", want: "refused: enc is a link"},
		"by path":                {entries: linked, include: "*.json enc/*", want: "refused: enc is a link"},
		"by folder":              {entries: linked, include: "*.json enc/", want: "refused: enc is a link"},
		"behind a further link":  {entries: "m/a.json deep/b.json shared/d>/deep m/enc>/shared", include: "*.json", want: "refused: enc is a link"},
		"a link in a link":       {entries: "m/c/b.json m/a/c>../c m/b>a", include: "*.json", want: "refused: b/c is a link"},
		"out of a volume":        {entries: linked, include: "*.json", within: "m", want: "refused: enc is a link"},
		"no chosen file":         {entries: linked, include: "*.json", want: "accepted"},
		"a circle without one":   {entries: linked + " shared/self>.", include: "*.json", want: "accepted"},
		"only files of tools":    {entries: linked + " shared/.cache/b.json", include: "*.json", want: "accepted"},
		"its file is excluded":   {entries: linked, include: "*.json *.pt", exclude: "w.pt", want: "accepted"},
		"the folder is excluded": {entries: linked, include: "*.json *.pt", exclude: "enc", want: "accepted"},
	} {
		root := tree(t, c.entries)
		cfg := Config{Files: source.Globs{Include: strings.Fields(c.include), Exclude: strings.Fields(c.exclude)}}
		if c.within != "" {
			cfg.Within = filepath.Join(root, c.within)
		}
		if got := verdict(t, filepath.Join(root, "m"), cfg); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: want %s, got %s", name, c.want, got)
		}
	}
}
