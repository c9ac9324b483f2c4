package record

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model"
)

const (
	commit = "0123456789abcdef0123456789abcdef01234567"
	image  = "sha256:" + commit + "89abcdef0123456789abcdef"
	// stored is the format of release 0.5.0, which later ones have to read.
	stored = `{"modelName":"m","modelVersion":"v1","source":{"huggingFace":{"model":"o/m","revision":"main"},` +
		`"include":["*.gguf"]},"image":{"revision":"` + commit + `","digest":"` + image + `","packingRules":2}}`
)

func packed() *v1alpha1.ModelDistribution {
	return &v1alpha1.ModelDistribution{
		Spec: v1alpha1.ModelDistributionSpec{ModelName: "m", ModelVersion: "v1", ModelSource: v1alpha1.ModelSource{
			HuggingFace: &v1alpha1.HuggingFaceSource{Model: "o/m", Revision: "main", Secret: "hf"},
			Include:     []v1alpha1.Glob{"*.gguf"},
		}},
		Status: v1alpha1.ModelDistributionStatus{Revision: commit, Digest: image, PackingRules: 2},
	}
}

func TestFormat(t *testing.T) {
	if got := Of(packed()).String(); got != stored {
		t.Error(got)
	}
	if got := (Store{Namespace: "a", Version: "v1"}).tag("record"); got != "sha256-bd065b554edba2e0aeb13d7cdbd4e33f9c352edb804b3396dcd21b0b22023d8e.record" {
		t.Error(got)
	}
}

func TestDescribes(t *testing.T) {
	type source = v1alpha1.ModelSource
	for name, c := range map[string]struct {
		change func(*source)
		same   bool
	}{
		"mirror":       {func(s *source) { s.HuggingFace.Endpoint = "mirror.example.com" }, true},
		"all weights":  {func(s *source) { s.Weights = v1alpha1.WeightsAll }, true},
		"pinned":       {func(s *source) { s.HuggingFace.Revision = commit }, true},
		"other commit": {func(s *source) { Pin(s, strings.Repeat("f", 40)) }, false},
		"other branch": {func(s *source) { s.HuggingFace.Revision = "dev" }, false},
		"other model":  {func(s *source) { s.HuggingFace.Model = "o/n" }, false},
		"other files":  {func(s *source) { s.Include = nil }, false},
		"one copy":     {func(s *source) { s.Weights = v1alpha1.WeightsOne }, false},
		"quantization": {func(s *source) { s.Quantization = "Q8_0" }, false},
	} {
		spec := packed().Spec
		if c.change(&spec.ModelSource); Of(packed()).Describes(&spec) != c.same {
			t.Errorf("%s: want %t", name, c.same)
		}
	}
}

func TestHasEndpointOf(t *testing.T) {
	for endpoint, want := range map[v1alpha1.Endpoint]bool{
		"": true, "huggingface.co": true, "https://huggingface.co/": true, "http://huggingface.co": false, "hf-mirror.com": false,
	} {
		spec := packed().Spec
		if spec.ModelSource.HuggingFace.Endpoint = endpoint; Of(packed()).HasEndpointOf(&spec) != want {
			t.Errorf("%q: want %t", endpoint, want)
		}
	}
}

func TestEndpointsOfOSS(t *testing.T) {
	md := packed()
	md.Spec.ModelSource = v1alpha1.ModelSource{OSS: &v1alpha1.OSSSource{Region: "cn-hangzhou", Bucket: "models"}}
	r := Of(md)
	for endpoint, want := range map[v1alpha1.Endpoint]bool{"oss-cn-hangzhou-internal.aliyuncs.com": true, "oss.example.com": false} {
		if md.Spec.ModelSource.OSS.Endpoint = endpoint; r.HasEndpointOf(&md.Spec) != want {
			t.Errorf("%q: want %t", endpoint, want)
		}
	}
}

func TestParseRefuses(t *testing.T) {
	for _, change := range [][2]string{
		{`"revision":"0`, `"revision":"\u001b`},
		{`"sha256:`, `"../`},
		{`:2}`, `:99}`},
		{`:2}`, `:2},"earlier":[{"revision":"a"}]`},
		{`:2}`, `:2}` + strings.Repeat(" ", maxBytes)},
	} {
		if _, err := Parse(strings.Replace(stored, change[0], change[1], 1)); err == nil {
			t.Errorf("%.50s is accepted", change[1])
		}
	}
}

// checkParse: what Parse accepts is written and read again with the same meaning.
func checkParse(t *testing.T, text string) {
	r, err := Parse(text)
	if err != nil || len(r.String()) > maxBytes {
		return
	}
	spec := &packed().Spec
	again, err := Parse(r.String())
	if err != nil || again.Image != r.Image || again.Describes(spec) != r.Describes(spec) {
		t.Fatalf("%s: %v, %v", text, again, err)
	}
	for _, c := range r.Contents {
		_ = c.CompareListing([]model.File{{Path: "a", Size: 3, Checksum: "sha256:"}}) // it must not panic
	}
}

func TestParseDamagedRecords(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text := []byte(withContent())
		text[random.IntN(len(text))] = byte(random.IntN(128))
		checkParse(t, string(text))
	}
}

func FuzzParse(f *testing.F) {
	f.Add(stored)
	f.Add(withContent())
	f.Add(strings.Replace(stored, `:2}`, `:2},"earlier":[{"revision":"a","replacedAt":"2027-01-01T00:00:00Z"}]`, 1))
	f.Fuzz(checkParse)
}
