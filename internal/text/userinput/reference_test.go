package userinput

import (
	"strings"
	"testing"
)

func TestParseReference(t *testing.T) {
	for text, want := range map[string]string{
		"r.test/m:V1":                  "r.test/m:V1",
		"https://r.test/m:v1":          "without https://",
		"hf://Acme/Tiny":               "is a source, not an image",
		"r.test/Qwen:v1":               "lower case",
		"m:v1":                         "names no registry",
		"r.test/m:v1 ":                 "invalid tag",
		"https://u:hidden@r.test/m:v1": "without a user and a password",
	} {
		ref, err := ParseReference(text)
		got := outcome([]byte(ref.String()), err)
		if !strings.Contains(got, want) || strings.Contains(got, "hidden") || (err == nil) != (text == want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}
