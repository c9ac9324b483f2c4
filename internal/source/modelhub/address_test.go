package modelhub

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// addresses are what may follow hf:// and modelscope://.
var addresses = map[string]Location{
	"gpt2":            {Model: "gpt2"},
	"a/b/@v1":         {Model: "a/b", Revision: "v1"},
	"a/b@release/v1":  {Model: "a/b", Revision: "release/v1"},
	"models/b/":       {Model: "models/b"},
	"models/b@c/d:Q4": {Model: "models/b", Revision: "c/d", Quantization: "Q4"},
	"datasets/b":      {Model: "datasets/b"},

	"models/a/b/":              {Model: "a/b"},
	"models/models/b/f":        {Model: "models/b", Part: "f"},
	"models/a/b@v1":            {Model: "a/b", Revision: "v1"},
	"models/a/b:Q4@v1":         {Model: "a/b", Revision: "v1", Quantization: "Q4"},
	"models/a/b@v1/q/w.gguf":   {Model: "a/b", Revision: "v1", Part: "q/w.gguf"},
	"models/a/b@refs/pr/1":     {Model: "a/b", Revision: "refs/pr/1"},
	"models/a/b@refs/pr/1/f":   {Model: "a/b", Revision: "refs/pr/1", Part: "f"},
	"models/a/b@next%2Fv1/f":   {Model: "a/b", Revision: "next/v1", Part: "f"},
	"a/b/w.gguf":               {Model: "a/b", Part: "w.gguf"},
	"a/b/q/":                   {Model: "a/b", Part: "q"},
	"a/b/q:Q4":                 {Model: "a/b", Part: "q", Quantization: "Q4"},
	"a/b/step@100/x y%20z.bin": {Model: "a/b", Part: "step@100/x y%20z.bin"},
}

func TestAddresses(t *testing.T) {
	for _, h := range []hub{huggingFace, modelScope} {
		for address, want := range addresses {
			want.OnModelScope = h.scheme == modelScope.scheme
			if got, ok, err := ParseURL(h.scheme + address); got != want || !ok || err != nil {
				t.Errorf("%s%s is %+v, %v; want %+v", h.scheme, address, got, err, want)
			}
		}
	}
}

func TestAddressesOfNoModel(t *testing.T) {
	for address, want := range map[string]string{
		"hf://datasets/a/b":           "only models can be read, not datasets",
		"hf://datasets/a/b@v1/f":      "not datasets",
		"hf://spaces/a/b/app.py":      "not spaces",
		"hf://buckets/a/b":            "not buckets",
		"modelscope://studios/a/b":    "not studios",
		"hf://models//b":              "empty part",
		"hf://a/b//f":                 "empty part",
		"hf://a/b/f?token=THE-SECRET": "query",
		"hf://models/a/b@50%":         "escape",
	} {
		_, _, err := ParseURL(address)
		explained(t, err, want, "://owner/name")
	}
}

func TestFileByAddress(t *testing.T) {
	emptyHome(t)
	b := newBed(t, 0)
	b.Tag(name, "v1", b.Commit(name, texts(map[string]string{"q/w.bin": "old", "w.bin": "other"})))
	b.Commit(name, texts(map[string]string{"q/w.bin": "new", "w.bin": "other"}))
	t.Setenv("HF_ENDPOINT", b.HuggingFace)
	for address, want := range map[string]string{
		"hf://" + name + "/q/w.bin":     "new",
		"hf://models/" + name + "@v1/q": "old",
	} {
		s, err := FromURL(address, Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		if files, err := s.List(wait.Context(t)); fmt.Sprint(paths(files)) != "[w.bin]" {
			t.Fatalf("%s: %v, %v", address, files, err)
		}
		if got, err := readAll(wait.Context(t), s, "w.bin", 0); string(got) != want {
			t.Errorf("%s: read %q, %v", address, got, err)
		}
	}
}

// FuzzParseAddress: the name is a part of the address without a path, and a path has no empty part.
func FuzzParseAddress(f *testing.F) {
	for address := range addresses {
		f.Add(address)
	}
	f.Fuzz(func(t *testing.T, address string) {
		l, _, _ := ParseURL("hf://" + address)
		if !strings.Contains(address, l.Model) || strings.Count(l.Model, "/") > 1 {
			t.Errorf("%q names the model %q", address, l.Model)
		}
		if strings.Contains("/"+l.Part+"/", "//") && l.Part != "" {
			t.Errorf("%q names the path %q", address, l.Part)
		}
	})
}
