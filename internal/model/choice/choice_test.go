package choice

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
)

func TestPatternsByRules(t *testing.T) {
	const all = "c.json Q4/w.gguf a/Q4 a/b/d.json"
	for _, tc := range []struct{ include, exclude, rules1, rules2 string }{
		{"Q4", "", "a/Q4", "Q4/w.gguf a/Q4"},
		{"Q*/", "", "", "Q4/w.gguf"},
		{"a/b", "", "", "a/b/d.json"},
		{"./a/b/ ./c.json", "", "", "c.json a/b/d.json"},
		{"/* a/*", "", "c.json a/Q4", "c.json a/Q4"},
		{"", "Q4/ b/", all, "c.json a/Q4"},
		{"", "./a", all, "c.json Q4/w.gguf"},
		{"*.json", "b", "c.json", "c.json"},
	} {
		for rules, want := range map[model.Rules]string{model.Rules1: tc.rules1, model.Rules2: tc.rules2} {
			c := ForFolder(source.Globs{Include: strings.Fields(tc.include), Exclude: strings.Fields(tc.exclude), Rules: rules})
			var got []string
			for file := range strings.FieldsSeq(all) {
				if c.AddFile(file) {
					got = append(got, file)
				}
			}
			if strings.Join(got, " ") != want || rules == model.Rules2 && c.Warnings() != nil {
				t.Errorf("%+v by rules %d: %q with %q", tc, rules, got, c.Warnings())
			}
		}
	}
}

func TestFilesOfTools(t *testing.T) {
	const (
		always = ".git/config sub/.git .env .cache/x .mdl .msc .mv ._____temp/x .DS_Store"
		second = ".hg/hgrc .svn/x .dvc/config.local .git-credentials .netrc .env.local .hfd/aria2c_urls.txt " +
			"__MACOSX/x lost+found/x ._a.gguf sub/._a.gguf"
		never = ".gitattributes .github/x .env.example .keep a.git/x _a a._b"
	)
	for name, tc := range map[string]struct {
		choice *Choice
		want   string
	}{
		"folder, rules 1": {ForFolder(source.Globs{Rules: model.Rules1}), second + " " + never},
		"bucket, rules 1": {ForRemote(source.Globs{Rules: model.Rules1}), always + " " + second + " " + never},
		"folder, rules 2": {ForFolder(source.Globs{Rules: model.Rules2}), never},
		"bucket, rules 2": {ForRemote(source.Globs{Rules: model.Rules2}), never},
	} {
		files := strings.Fields(always + " " + second + " " + never)
		files = slices.DeleteFunc(files, func(file string) bool { return !tc.choice.AddFile(file) })
		if got := strings.Join(files, " "); got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestUnfinished(t *testing.T) {
	for file, want := range map[string]bool{
		"._____temp/b.gguf":                            true,
		"sub/._____temp/a.gguf":                        true,
		"._____temp/a.gguf":                            false,
		"._____temp/b.onnx":                            false,
		".cache/huggingface/download/x.incomplete":     true,
		".cache/huggingface/download/x.metadata":       false,
		".cache/huggingface/download/old/x.incomplete": false,
		"b.gguf.part":                                  true,
		"a.gguf.part":                                  false,
		"a.gguf.aria2":                                 true,
	} {
		c := ForRemote(source.Globs{Include: []string{"*.gguf"}, Exclude: []string{"old"}})
		c.AddFile(file)
		if got := Unfinished(c, map[string]bool{"a.gguf": true}); (got != nil) != want {
			t.Errorf("%s: %q", file, got)
		}
	}
}

func TestCacheInsideTheModel(t *testing.T) {
	snapshot := "snapshots/" + strings.Repeat("a", 40) + "/"
	for file, want := range map[string]string{
		snapshot + "sub/w":                snapshot,
		"models--a--b/" + snapshot + "w":  "models--a--b/" + snapshot,
		"snapshots/epoch-3/w":             "",
		"excluded/" + snapshot + "w":      "",
		".cache/models--a--b/" + snapshot: "",
	} {
		c := ForRemote(source.Globs{Exclude: []string{"excluded"}})
		c.AddFile("excluded/x")
		c.AddFile(file)
		got := strings.Join(c.Warnings(), "")
		if (got == "") != (want == "") || want != "" && !strings.HasSuffix(got, fmt.Sprintf("%q", want)) {
			t.Errorf("%s: %q", file, got)
		}
	}
}

func TestWarningsAreBounded(t *testing.T) {
	c := ForFolder(source.Globs{Exclude: []string{".git/**", "logs"}})
	c.AddFolder(".git")
	c.AddFolder("logs")
	for i := range 1000 {
		c.AddFolder(fmt.Sprint(i))
	}
	if got := c.Warnings(); len(got) != 1 || !strings.Contains(got[0], "and 990 more") {
		t.Errorf("%q", got)
	}
}
