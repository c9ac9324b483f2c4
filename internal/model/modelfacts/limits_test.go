package modelfacts

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestHostileTexts(t *testing.T) {
	aliases := func(text, list int) string {
		return "---\nlicense:\n- &a " + strings.Repeat("x", text) + "\n- &b [" + strings.Repeat("*a,", 9) + "*a]\n- [" +
			strings.Repeat("*b,", list) + "*b]\n---\n"
	}
	want := Facts{Licenses: []string{"MIT"}}
	for name, files := range map[string]map[string]string{
		"aliases for 24 GB":  {"README.md": aliases(150_000, 16_000)},
		"short aliases":      {"README.md": aliases(2000, 600)},
		"one alias":          {"README.md": "---\nlicense: [&a gpl-3.0, *a]\n---\n"},
		"a deep card":        {"README.md": "---\nlicense: " + strings.Repeat("[", 500_000) + "\n---\n"},
		"a long other key":   {"README.md": "---\nlicense: mit\nlicense_name: " + strings.Repeat("x", 9000) + "\n---\n"},
		"a deep config":      {"config.json": `{"model_type":"a","b":` + strings.Repeat("[", 200) + strings.Repeat("]", 200) + "}"},
		"many architectures": {"config.json": `{"architectures":["a"` + strings.Repeat(",0", 400_000) + "]}"},
	} {
		files["LICENSE"] = "MIT License"
		if diff := cmp.Diff(want, read(t, files)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestHeadersAreLimitedTogether(t *testing.T) {
	const shards = 1000
	file := gguf(12, "general.architecture", "llama", "padding", strings.Repeat("x", 4<<20))
	sizes := map[string]int64{}
	for i := range shards {
		sizes[fmt.Sprintf("m-%05d-of-%05d.gguf", i+1, shards)] = int64(len(file))
	}
	var opened atomic.Int64
	got, err := Read(t.Context(), Files{sizes, func(context.Context, string) (io.ReadCloser, error) {
		opened.Add(1)
		return io.NopCloser(strings.NewReader(file)), nil
	}})
	if diff := cmp.Diff(Facts{Architecture: "llama", Family: "llama"}, got); diff != "" || err != nil || opened.Load() > 50 {
		t.Errorf("%d shards were opened: %v, %s", opened.Load(), err, diff)
	}
}

func FuzzCardLicenses(f *testing.F) {
	f.Add("license: [&a mit, *a]\nlicense_name: b\n")
	f.Fuzz(func(t *testing.T, keys string) {
		names, other := cardLicenses([]byte("---\n" + keys + "\n---\n"))
		if n := len(strings.Join(names, "") + other); n > 4*len(keys) {
			t.Errorf("%d bytes from %q", n, keys)
		}
	})
}
