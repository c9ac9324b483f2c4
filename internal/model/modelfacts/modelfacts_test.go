package modelfacts

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// safetensors returns the header of a file. Each tensor is given as "TYPE SHAPE", and padding follows.
func safetensors(padding int, tensors ...string) string {
	entries := []string{`"__metadata__":{"format":"pt","shape":"none"}`}
	for i, tensor := range tensors {
		kind, shape, _ := strings.Cut(tensor, " ")
		entries = append(entries, fmt.Sprintf(`"t%d":{"dtype":%q,"shape":[%s],"data_offsets":[0,0]}`, i, kind, shape))
	}
	header := "{" + strings.Join(entries, ",") + "}"
	return string(binary.LittleEndian.AppendUint64(nil, uint64(len(header)))) + header + strings.Repeat("\x00", padding)
}

// gguf returns a file with these keys and values, and 4096 elements of a type beside 8 of F32.
func gguf(kind uint32, texts ...string) string {
	fields := []any{uint32(3), uint64(2), uint64(len(texts) / 2)}
	for i := 0; i < len(texts); i += 2 {
		fields = append(fields, texts[i], uint32(8), texts[i+1])
	}
	fields = append(fields, "norm", uint32(1), uint64(8), uint32(0), uint64(0), "weight", uint32(2), uint64(256), uint64(16), kind, uint64(32))
	file := []byte("GGUF")
	for _, field := range fields {
		if text, ok := field.(string); ok {
			file, field = binary.LittleEndian.AppendUint64(file, uint64(len(text))), []byte(text)
		}
		file, _ = binary.Append(file, binary.LittleEndian, field)
	}
	return string(file) + strings.Repeat("\x00", 9000)
}

func read(t *testing.T, files map[string]string) Facts {
	t.Helper()
	sizes := map[string]int64{}
	for name, content := range files {
		sizes[name] = int64(len(content))
	}
	facts, err := Read(t.Context(), Files{sizes, func(_ context.Context, name string) (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader(files[name])), nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	return facts
}

var models = []struct {
	name  string
	files map[string]string
	want  Facts
}{
	{"nothing", map[string]string{"weights.bin": "x", "config.json": "[no JSON"}, Facts{}},
	{"transformers", map[string]string{
		"config.json":                      `{"architectures":["Qwen3ForCausalLM"],"model_type":"qwen3","torch_dtype":"float32"}`,
		"README.md":                        "---\nlibrary_name: transformers\nlicense: apache-2.0\n---\n# Qwen3\nlicense: mit\n",
		"model-00001-of-00002.safetensors": safetensors(100, "BF16 100,10", "F32 5"),
		"model-00002-of-00002.safetensors": safetensors(100, "BF16 1000"),
		"consolidated.safetensors":         safetensors(100, "BF16 2005"),
		"optimizer.safetensors":            safetensors(9000, "F32 4010"),
		"original/model.safetensors":       safetensors(9000, "F32 2005"),
	}, Facts{Architecture: "Qwen3ForCausalLM", Family: "qwen3", Parameters: 2005, Precision: "bfloat16", Licenses: []string{"Apache-2.0"}}},
	{"without headers", map[string]string{
		"config.json": "\ufeff" + `{"model_type":"bert","dtype":"float16","architectures":null}`, "pytorch_model.bin": "x",
		"LICENSE": "\n     Apache License\n   Version 2.0, January 2004",
	}, Facts{Architecture: "bert", Family: "bert", Precision: "float16", Licenses: []string{"Apache-2.0"}}},
	{"two precisions", map[string]string{
		"config.json": `{"quantization_config":{"quant_method":"fp8"}}`, "model.safetensors": safetensors(0, "BF16 100", "F8_E4M3 900"),
	}, Facts{Parameters: 1000, Precision: "float8_e4m3,bfloat16", Quantization: "fp8"}},
	{"AWQ", map[string]string{
		"config.json": `{"quantization_config":{"quant_method":"awq","bits":4}}`, "model.safetensors": safetensors(0, "I32 100", "F16 200"),
	}, Facts{Parameters: 1000, Precision: "float16", Quantization: "awq"}},
	{"packed in an unknown way", map[string]string{
		"config.json": `{"quantization_config":{"quant_method":"mxfp4"}}`, "model.safetensors": safetensors(0, "U8 900", "BF16 100"),
	}, Facts{Precision: "bfloat16", Quantization: "mxfp4"}},
	{"a shard is not understood", map[string]string{
		"model-1-of-2.safetensors": safetensors(0, "BF16 100"), "model-2-of-2.safetensors": "something else",
	}, Facts{}},
	{"diffusers", map[string]string{
		"model_index.json":            `{"_class_name":"StableDiffusionPipeline"}`,
		"unet/model.safetensors":      safetensors(200, "F32 800"),
		"unet/model.fp16.safetensors": safetensors(100, "F16 800"),
		"vae/model.safetensors":       safetensors(0, "F32 200"),
		"v1-5.safetensors":            safetensors(900, "F32 1000"),
	}, Facts{Architecture: "StableDiffusionPipeline", Parameters: 1000, Precision: "float32"}},
	{"GGUF in parts", map[string]string{
		"q4/m-00001-of-00002.gguf": gguf(12, "general.architecture", "llama", "general.license", "llama3.1"),
		"q4/m-00002-of-00002.gguf": gguf(12), "q4/mmproj.gguf": gguf(1, "general.architecture", "clip"),
	}, Facts{Architecture: "llama", Family: "llama", Parameters: 8208, Quantization: "Q4_K", Licenses: []string{"LicenseRef-llama3.1"}}},
	{"GGUF without quantization", map[string]string{"m.gguf": gguf(30, "general.license", strings.Repeat("text ", 20_000))},
		Facts{Parameters: 4104, Precision: "bfloat16"}},
	{"text that is no name", map[string]string{"config.json": `{"model_type":"a\u001b[2J"}`}, Facts{}},
}

func TestRead(t *testing.T) {
	for _, m := range models {
		if diff := cmp.Diff(m.want, read(t, m.files)); diff != "" {
			t.Errorf("%s: %s", m.name, diff)
		}
	}
}

func TestModelCards(t *testing.T) {
	for card, want := range map[string]string{
		"---\nlicense: mit\n---\n":                                 "MIT",
		"\ufeff---\r\nlicense: 'cc-by-nc-4.0' # note\r\n---\r\n":   "CC-BY-NC-4.0",
		"---\nlicense: Apache License 2.0\ntags: [not: valid\n---": "Apache-2.0",
		"---\nlicense:\n- mit\n- apache-2.0\n- MIT\nlang: en\n---": "MIT Apache-2.0",
		"---\nlicense_name: qwen research\nlicense: other\n---\n":  "LicenseRef-qwen-research",
		"---\nlicense: other\n---\n":                               "LicenseRef-other",
		"---\nlicense: unknown\n---\n":                             "",
		"---\nlicense: {a: b}\n---\n":                              "",
		"---\nbase:\n  license: mit\n---\n":                        "",
		"# No front matter\n\n---\nlicense: mit\n---\n":            "",
	} {
		if got := strings.Join(read(t, map[string]string{"README.md": card}).Licenses, " "); got != want {
			t.Errorf("%q: got %q, want %q", card, got, want)
		}
	}
}

func TestErrorOfFiles(t *testing.T) {
	broken := errors.New("broken")
	_, err := Read(t.Context(), Files{map[string]int64{"a.gguf": 100}, func(context.Context, string) (io.ReadCloser, error) { return nil, broken }})
	if !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
}

// checkPlausible fails if damaged files give facts that must not get into a manifest.
func checkPlausible(t *testing.T, files map[string]string) {
	t.Helper()
	f := read(t, files)
	text := strings.Join(append(f.Licenses, f.Architecture, f.Family, f.Precision, f.Quantization), "")
	if f.Parameters < 0 || len(text) > 2000 || strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' }) {
		t.Errorf("%q: %+v", files, f)
	}
}

func TestDamagedFiles(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, m := range models {
		for range 100 {
			files := map[string]string{}
			for name, content := range m.files {
				damaged := bytes.Clone([]byte(content))
				damaged[random.IntN(min(len(damaged), 200))] = byte(random.Uint32())
				files[name] = string(damaged)
			}
			checkPlausible(t, files)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(`{"model_type":"a"}`, "---\nlicense: mit\n---\n", safetensors(0, "I32 2,3"), gguf(12, "general.license", "mit")[:200])
	f.Fuzz(func(t *testing.T, config, card, tensors, ggml string) {
		checkPlausible(t, map[string]string{"config.json": config, "README.md": card, "a.safetensors": tensors})
		checkPlausible(t, map[string]string{"a.gguf": ggml})
	})
}
