package images

import (
	"os"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source/folder"
)

func TestPatternsFlag(t *testing.T) {
	for value, want := range map[string]string{
		"a,b":              "a b",
		"*.{json,{a,b}},c": "*.{json,{a,b}} c",
		`"a,b","{c,d}"`:    "a,b {c,d}",
		`[a,b],c\,d,{,e}`:  `[a,b] c\,d {,e}`,
		"a,{b,c":           "a {b,c",
		"":                 "",
	} {
		var got patternsFlag
		if err := got.Set(value); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: %q, %v", value, got, err)
		}
	}
}

func TestNamesOfSources(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"oss", "s3", "oci", "hf.co/a/b"} {
		if err := os.MkdirAll(name, 0o755); err != nil {
			t.Fatal(err)
		}
		s, err := new(sourceFlags).open(t.Context(), name, "state", &transferDisplay{})
		if _, ok := s.files.(*folder.Source); err != nil || !ok {
			t.Errorf("%s: %v, %v", name, s.files, err)
		}
	}
	for name, want := range map[string]string{
		"https://me:SECRET@files.invalid/a.gguf": "hf://owner/name",
		"ftp://host/model":                       "s3://bucket/path",
		"Qwen/Qwen3-8B":                          "hf://Qwen/Qwen3-8B or modelscope://Qwen/Qwen3-8B",
	} {
		_, err := new(sourceFlags).open(t.Context(), name, "state", &transferDisplay{})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
