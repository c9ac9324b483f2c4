package firstobject

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/source"
)

func defaults(t *testing.T) Options {
	t.Helper()
	t.Setenv("HF_ENDPOINT", "")
	t.Setenv("MODELSCOPE_ENDPOINT", "")
	t.Setenv("HF_TOKEN", "hf_secret")
	return Options{Namespace: "default", Version: "v1"}
}

func TestNames(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "My Model (2)")
	file := filepath.Join(dir, "Tiny_Q4.gguf")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	for _, c := range []struct {
		source, want string
		upload       bool
	}{
		{"hf://Qwen/Qwen3-0.6B@refs/pr/1", "qwen3-0.6b-v1", false},
		{"https://huggingface.co/Qwen/Qwen3-8B/tree/main", "qwen3-8b-v1", false},
		{"https://huggingface.co/Qwen/Qwen3-GGUF/blob/main/q4.gguf", "qwen3-gguf-v1", true},
		{"hf://models/Qwen/Qwen3-8B", "qwen3-8b-v1", false},
		{"hf://Qwen/Qwen3-GGUF/q4.gguf", "qwen3-gguf-v1", true},
		{"modelscope://Qwen/Qwen3-8B", "qwen3-8b-v1", false},
		{".", "my-model-2-v1", true},
		{dir + "/", "my-model-2-v1", true},
		{file, "tiny-q4-v1", true},
		{"/cache/hub/models--Qwen--Qwen3-8B", "qwen3-8b-v1", true},
		{"/cache/hub/models--Qwen--Qwen3-8B/snapshots/0123abc/", "qwen3-8b-v1", true},
		{"/cache/hub/models--gpt2", "gpt2-v1", true},
		{"gs://bucket/llama", "llama-v1", true},
		{"https://abc.blob.core.windows.net/models/llama?sp=rl&sig=a/b", "llama-v1", true},
		{"s3://bucket/llama/", "llama-v1", true},
		{"oci://registry.example.com:5000/a/phi:v3", "phi-v1", true},
	} {
		md, err := New(c.source, defaults(t))
		if err != nil || md.Name != c.want || registries.IsUpload(md) != c.upload {
			t.Errorf("%s: %+v, %v", c.source, md, err)
		}
	}
}

// TestExamples: the files in examples are what the command prints.
func TestExamples(t *testing.T) {
	for file, name := range map[string]string{"hub-model.yaml": "hf://Qwen/Qwen3-0.6B", "uploaded-model.yaml": "./my-model"} {
		raw, err := os.ReadFile("../../../../examples/" + file)
		if err != nil {
			t.Fatal(err)
		}
		md, err := New(name, defaults(t))
		if err != nil {
			t.Fatal(err)
		}
		got, err := distribution.Manifest(md)
		_, want, _ := strings.Cut(string(raw), "\n")
		if diff := cmp.Diff(want, string(got)); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", file, err, diff)
		}
	}
}

func TestFlagsOfAHubModel(t *testing.T) {
	opts := defaults(t)
	t.Setenv("MODELSCOPE_ENDPOINT", "https://mirror.example.com")
	opts.Version, opts.Secret, opts.Preload, opts.Clusters = "1.0_RC", "token", true, []string{"hub"}
	opts.Files = source.Globs{Exclude: []string{"*.md"}}
	md, err := New("modelscope://Qwen/Qwen3-8B@v2", opts)
	if err != nil {
		t.Fatal(err)
	}
	want := v1alpha1.ModelDistributionSpec{
		ModelName: "qwen3-8b", ModelVersion: "1.0_RC",
		ModelSource: v1alpha1.ModelSource{
			ModelScope: &v1alpha1.ModelScopeSource{Model: "Qwen/Qwen3-8B", Revision: "v2", Endpoint: "https://mirror.example.com", Secret: "token"},
			Exclude:    []v1alpha1.Glob{"*.md"},
		},
		Targets: v1alpha1.Targets{Clusters: &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"hub"}, PreloadConfig: &v1alpha1.PreloadConfig{}}},
	}
	if diff := cmp.Diff(want, md.Spec); diff != "" || md.Name != "qwen3-8b-1.0-rc" {
		t.Errorf("%s\n%s", md.Name, diff)
	}
}

func TestWrongFlags(t *testing.T) {
	for flag, change := range map[string]func(*Options){
		"--model-name":      func(o *Options) { o.ModelName = "Qwen" },
		"--version":         func(o *Options) { o.Version = "v1-modelpack" },
		"--name":            func(o *Options) { o.Version = strings.Repeat("v", 70) },
		"--namespace":       func(o *Options) { o.Namespace = "a/b" },
		"--secret":          func(o *Options) { o.Secret = "token" },
		"--deletion-policy": func(o *Options) { o.DeletionPolicy = "delete" },
	} {
		opts := defaults(t)
		change(&opts)
		if _, err := New("/models/qwen", opts); err == nil || !strings.Contains(err.Error(), flag+" ") {
			t.Errorf("%s: %v", flag, err)
		}
	}
}

// checkFolderName: each folder gives valid names, or the advice to give one.
func checkFolderName(t *testing.T, name string) {
	if strings.Contains(name, "://") {
		return
	}
	_, err := New("/models/"+name, Options{Namespace: "default", Version: "v1"})
	if err != nil && !strings.Contains(err.Error(), "has no name") {
		t.Errorf("%q: %v", name, err)
	}
}

func FuzzFolderName(f *testing.F) {
	f.Add("Qwen3_0.6B (copy)")
	f.Fuzz(checkFolderName)
}

func TestRandomFolderNames(t *testing.T) {
	random, letters := rand.New(rand.NewPCG(1, 2)), []rune("aZ9._- 模İ/")
	for range 3000 {
		name := make([]rune, random.IntN(90))
		for i := range name {
			name[i] = letters[random.IntN(len(letters))]
		}
		checkFolderName(t, string(name))
	}
}

func TestChoiceOfWeights(t *testing.T) {
	for name, flag := range map[string]string{"hf://a/B-GGUF:Q4_K_M@v2": "", "hf://a/B-GGUF": "Q4_K_M"} {
		opts := defaults(t)
		opts.Files = source.Globs{OneCopy: true, Quantization: flag}
		md, err := New(name, opts)
		if err != nil {
			t.Fatal(err)
		}
		s := md.Spec.ModelSource
		if md.Name != "b-gguf-q4-k-m-v1" || s.HuggingFace.Model != "a/B-GGUF" || s.Weights != "One" || s.Quantization != "Q4_K_M" {
			t.Errorf("%s: %s has %+v", name, md.Name, s)
		}
	}
}
