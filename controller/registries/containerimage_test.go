package registries

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	sum := "@sha256:" + strings.Repeat("a", 64)
	for text, want := range map[string]string{
		"vllm/vllm-openai":                   "docker.io/vllm/vllm-openai:latest",
		"python:3":                           "docker.io/library/python:3",
		"localhost:5000/a":                   "localhost:5000/a:latest",
		"r.test/a/b:v1" + sum:                "r.test/a/b" + sum,
		"https://r.test/a":                   "",
		strings.Repeat("a.", 150) + "test/a": "",
		"r.test/../a":                        "",
		"registry.shoal.internal/a/b":        "",
	} {
		if got, err := ParseContainerImage(text); got.Reference != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v, want %q", text, got.Reference, err, want)
		}
	}
}

// FuzzParse: a complete name begins with its host and repository, and stays as it is.
func FuzzParse(f *testing.F) {
	parts := []string{"a", "b1", "r.test", "docker.io", "/", "/", ":", ":50", "@", "-", "X"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var text strings.Builder
		for range 1 + random.IntN(5) {
			text.WriteString(parts[random.IntN(len(parts))])
		}
		f.Add(text.String())
	}
	f.Fuzz(func(t *testing.T, text string) {
		name, err := ParseContainerImage(text)
		if err != nil {
			return
		}
		again, err := ParseContainerImage(name.Reference)
		if err != nil || again != name || !strings.HasPrefix(name.Reference, name.Host+"/"+name.Repository) {
			t.Errorf("%q becomes %+v, and then %+v, %v", text, name, again, err)
		}
	})
}
