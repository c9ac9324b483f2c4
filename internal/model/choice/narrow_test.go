package choice_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

// listOf returns a model with files such as "a.bin:5". The default size is 1000 for weights, and 50 for others.
// A "-" before a file is removed, and leftOut has these files.
func listOf(files string) (r *repository, leftOut []string) {
	r = &repository{name: "acme/model"}
	for word := range strings.FieldsSeq(files) {
		word, out := strings.CutPrefix(word, "-")
		file, text, _ := strings.Cut(word, ":")
		size, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			size = map[bool]int64{true: 1000, false: 50}[choice.IsWeights(file)]
		}
		if r.add(file, size, false, ""); out {
			leftOut = append(leftOut, file)
		}
	}
	slices.Sort(leftOut)
	return r, leftOut
}

func checkLeftOut(t *testing.T, rules model.Rules, files, words string) {
	t.Helper()
	r, want := listOf(files)
	r.rules = rules
	p := r.pack(t, words)
	if got := choice.MissingIn(p.files, r.files); !slices.Equal(got, want) || p.err != nil {
		t.Errorf("%s by the rules %d leaves out %q of %s: %v", words, rules, got, files, p.err)
	}
}

// byRules3 keeps the files of the tables below that only the rules 2 leave out.
var byRules3 = strings.NewReplacer(" -model.pt", " model.pt", " -Q2_K/", " Q2_K/", " -ba-", " ba-")

func TestOneCopy(t *testing.T) {
	const shards = "model-{1..2}-of-00002.safetensors "
	for name, files := range map[string]string{
		"older formats":        "model.safetensors -pytorch_model.bin -tf_model.h5 -flax_model.msgpack -rust_model.ot -model.pt",
		"shards":               shards + "model.safetensors.index.json -pytorch_model-1-of-2.bin -pytorch_model-2-of-2.bin pytorch_model.bin.index.json",
		"a shard is missing":   "model-00001-of-00002.safetensors model.safetensors.index.json pytorch_model.bin original/a.pth",
		"only shard 0":         "model-00000-of-00002.safetensors model.safetensors.index.json pytorch_model.bin",
		"the index is missing": shards + "pytorch_model.bin",
		"only the index":       "model.safetensors.index.json pytorch_model.bin",
		"empty safetensors":    "model.safetensors:0 pytorch_model.bin",
		"a git-lfs pointer":    "model.safetensors:135 pytorch_model.bin:90000",
		"original and metal":   "model.safetensors -original/consolidated.00.pth -metal/model.bin original/params.json original/tokenizer.model:900",
		"small weights there":  "model.safetensors original/projector.bin:10 model.pt:10",
		"only original":        "original/model.safetensors metal/model.bin",
		"another original":     "model.safetensors my_original/model.bin a/original/model.bin",
		"subfolders":           "a/model.safetensors -a/pytorch_model.bin -a/original/w.pt 2_Dense/pytorch_model.bin model.safetensors",
		"other weights":        "model.safetensors colbert_linear.pt mm_projector.bin training_args.bin optimizer.pt adapter_model.bin",
		"an adapter":           "adapter_model.safetensors -adapter_model.bin pytorch_model.bin original/consolidated.00.pth",
		"voices":               "model.safetensors voices/af.pt voices/af.safetensors",
		"variants":             "model.fp16.safetensors -pytorch_model.fp16.bin pytorch_model.bin",
		"diffusers":            "u/diffusion_pytorch_model.safetensors -u/diffusion_pytorch_model.bin -u/diffusion_flax_model.msgpack a.ckpt a.safetensors",
		"open_clip":            "open_clip_model.safetensors -open_clip_pytorch_model.bin pytorch_model.bin",
		"the program decides":  "model.safetensors consolidated.safetensors model.onnx openvino_model.bin a-Q4_0.gguf a-Q8_0.gguf original/a.gguf",
	} {
		t.Run(name, func(t *testing.T) {
			checkLeftOut(t, model.Rules2, files, "weights=one")
			checkLeftOut(t, model.Rules3, byRules3.Replace(files), "weights=one")
			checkLeftOut(t, model.CurrentRules, strings.ReplaceAll(files, " -", " "), "weights=all")
		})
	}
	checkLeftOut(t, model.CurrentRules, "-model.safetensors pytorch_model.bin", "weights=one exclude=*.safetensors")
}

func TestSignedCopiesStay(t *testing.T) {
	key := signaturetest.NewKey(t)
	ofShards := signaturetest.Statement("sha256:00", "", `{"resources": [{"name": "pytorch_model.bin:0:1000"}]}`)
	for name, tc := range map[string]struct{ signature, leftOut string }{
		"all":     {string(key.ModelSig(t, map[string][]byte{"pytorch_model.bin": nil, "tf_model.h5": nil})), ""},
		"some":    {string(key.ModelSig(t, map[string][]byte{"tf_model.h5": nil})), "pytorch_model.bin"},
		"shards":  {string(key.Bundle(t, ofShards)), "tf_model.h5"},
		"unknown": {strings.Repeat("?", 100), ""},
	} {
		r, _ := listOf("model.safetensors pytorch_model.bin tf_model.h5 model.onnx")
		r.add("model.sig", int64(len(tc.signature)), false, tc.signature)
		p := r.pack(t, "weights=one")
		if got := strings.Join(choice.MissingIn(p.files, r.files), " "); got != tc.leftOut || len(p.advice) > 0 {
			t.Errorf("%s: %q is left out, with %q", name, got, p.advice)
		}
	}
	r, _ := listOf("model.safetensors pytorch_model.bin model.sig")
	broken := choice.Listed{Files: r.files, Open: func(context.Context, string) (io.ReadCloser, error) { return nil, io.ErrClosedPipe }}
	for _, one := range []bool{true, false} { // a failed request must not give another digest
		if _, err := choice.ForRemote(source.Globs{OneCopy: one}).Narrow(t.Context(), broken, new(choice.Outcome)); errors.Is(err, io.ErrClosedPipe) != one {
			t.Errorf("one copy %v: %v", one, err)
		}
	}
}

func TestQuantization(t *testing.T) {
	for _, tc := range []struct{ want, files string }{
		{"q4_k_m", "a-Q4_K_M.gguf b.q4_k_m.GGUF c_Q4_K_M.gguf -a-Q4_K_S.gguf README.md model.safetensors"},
		{"Q4_K", "a-Q4_K.gguf -a-Q4_K_M.gguf -a-IQ4_K.gguf"},
		{"Q4_0", "a-Q4_0.gguf -a-Q4_0_4_4.gguf"},
		{"Q4_K_XL", "a-Q4_K_XL.gguf -a-UD-Q4_K_XL.gguf"},
		{"Q4_K_XL", "a-UD-Q4_K_XL.gguf -a-Q4_K_M.gguf"},
		{"UD-Q4_K_XL", "-a-Q4_K_XL.gguf a-UD-Q4_K_XL.gguf"},
		{"F16", "a-f16.gguf -a-BF16.gguf -a-F16-Q8_0.gguf"},
		{"Q8_0", "Q8_0/a-Q8_0-{1..2}-of-00002.gguf Q8_0/b.gguf -Q2_K/a-Q2_K-00001-of-00001.gguf:1"},
		{"Q8_0", "a-Q8_0.gguf mmproj-F16.gguf a.mmproj-BF16.gguf mtp-a-Q4_0.gguf imatrix_unsloth.gguf vocab.gguf:10 -a.gguf"},
		{"Q8_0", "a-imatrix-Q8_0.gguf -a-imatrix-Q4_0.gguf"},
		{"Balanced", "a-APEX-Balanced.gguf -a-APEX-Quality.gguf"},
		{"a-Q8_0.gguf", "a-Q8_0.gguf -ba-Q8_0.gguf"},
	} {
		for rules, files := range map[model.Rules]string{model.Rules2: tc.files, model.Rules3: byRules3.Replace(tc.files)} {
			checkLeftOut(t, rules, files, "quantization="+tc.want)
			checkLeftOut(t, rules, files, "weights=one quantization="+tc.want)
		}
	}
	for files, want := range map[string]string{
		"a-BF16.gguf a-UD-Q2_K_XL.gguf mmproj-F16.gguf": `"F16": the chosen files have BF16, UD-Q2_K_XL`,
		"model.safetensors":                             "none, so remove it",
	} {
		r, _ := listOf(files)
		if err := r.pack(t, "quantization=F16").err; err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %v", files, err)
		}
	}
}

func TestDroppedCompanions(t *testing.T) {
	const chat = "model.safetensors config.json chat_template.jinja tokenizer.model README.md train.py "
	for _, tc := range []struct{ files, words, end string }{
		{chat, "include=*.json,*.safetensors", add + "include=chat_template.jinja,tokenizer.model"},
		{chat, "exclude=*.jinja", `chat_template.jinja; change the exclude pattern "*.jinja"`},
		{chat, "exclude=chat_template.jinja,*.md,*.py", ""},
		{chat, "include=*.py", ""},
		{chat + "modeling_x.py", "exclude=*.py", `modeling_x.py, train.py; change the exclude pattern "*.py"`},
		{"model.safetensors modeling_x.py", "include=*.safetensors", add + "include=*.py"},
		{"model.safetensors original/tokenizer.model examples/config.json", "include=*.safetensors", ""},
		{"config.json original/a.pth", "include=original/", ""},
		{"a-Q4_0.gguf config.json", "include=*.gguf", ""},
		{"a/model.safetensors b/model.safetensors b/config.json b/tokenizer/vocab.json", "include=a/", ""},
		{"unet/a.safetensors tokenizer/merges.txt 1_Pooling/config.json", "include=unet/", add + "include=config.json,merges.txt"},
		{"model-1-of-1.safetensors model.safetensors.index.json tf_model.h5.index.json", "include=*.safetensors", add + "include=model.safetensors.index.json"},
		{"a.bin [ü],=#.jinja", "include=*.bin", add + "include=??????.jinja"},
		{"a.bin t{1..40}.jinja", "include=*.bin", " more"},
	} {
		r, _ := listOf(tc.files)
		p := r.pack(t, tc.words)
		if got := strings.Join(p.advice, "\n"); !strings.HasSuffix(got, tc.end) || len(p.advice) != min(len(tc.end), 1) {
			t.Errorf("%s of %s: %s", tc.words, tc.files, got)
		}
		if len(p.remedies(add)) > 0 && len(r.pack(t, r.follow(t, tc.words)).advice) > 0 {
			t.Errorf("%s of %s: %q is not enough", tc.words, tc.files, p.advice)
		}
	}
}

func TestOtherRepositories(t *testing.T) {
	base := func(name string) string { return fmt.Sprintf(`{"base_model_name_or_path": %q}`, name) }
	for _, tc := range []struct{ file, content, want string }{
		{"config.json", `{"auto_map": {"A": "x/code--m.A", "B": "x/code--m.B"}, "model_type": 5}`, "hf://x/code include=*.py"},
		{"tokenizer_config.json", `{"auto_map": {"AutoTokenizer": [null, "x/code--t.T"]}}`, "hf://x/code include=*.py"},
		{"processor_config.json", `{"auto_map": {"A": "acme/model--m.A", "B": "m.B"}}`, "include=*.py"},
		{"config.json", `{"llm_config": {"auto_map": {"A": "x/code--m.A"}}}`, ""},
		{"config.json", `{"auto_map": {"A": "x/a secret=b--m.A"}}`, ""},
		{"adapter_config.json", base("Qwen/Qwen3-8B"), "hf://Qwen/Qwen3-8B"},
		{"adapter_config.json", base("roberta-base"), "hf://roberta-base"},
		{"adapter_config.json", base("/data/qwen"), ""},
		{"adapter_config.json", base("./qwen"), ""},
		{"adapter_config.json", base("models/qwen"), ""},
		{"adapter_config.json", base("merged"), ""},
		{"adapter_config.json", `{"base_model_name_or_path": "a/b", "revision": "v2"}`, "hf://a/b@v2"},
		{"adapter_config.json", `{"base_model_name_or_path": "a/b", "revision": "main", "tokenizer_name_or_path": "c/d"}`, "hf://a/b"},
		{"adapter_config.json", `{"base_model_name_or_path": "a/b", "revision": "x secret=y"}`, "hf://a/b"},
		{"adapter_config.json", `{"base_model_name_or_path": null, "revision": "v2"}`, ""},
		{"adapter_config.json", "\ufeff" + base("a/b"), "hf://a/b"},
		{"config.json", `{"speculators_config": {"verifier": {"name_or_path": "Acme/Big"}}}`, "hf://Acme/Big"},
		{"config.json", `{"speculators_config": {"verifier": {"name_or_path": "/data/big"}}}`, ""},
		{"config.json", `{"speculators_config": {"verifier": {"name_or_path": "a/b"}}, "auto_map": {"A": "a/b--m.A"}}`, "hf://a/b"},
		{"config.json", `{"model_type": "ultravox", "text_model_id": "a/llm", "audio_model_id": "a/ear"}`, "hf://a/ear hf://a/llm"},
		{"config.json", `{"model_type": "other", "text_model_id": "a/llm", "_name_or_path": "a/parent"}`, ""},
		{"config.json", `{"custom_pipelines": {"task": {"impl": "x/code--p.P"}}}`, "hf://x/code include=*.py"},
		{"config.json", `{"backbone": "a/resnet", "backbone_config": null}`, "hf://a/resnet include=config.json"},
		{"config.json", `{"backbone": "a/resnet", "backbone_config": {"model_type": "resnet"}}`, ""},
		{"config.json", `{"backbone": "resnet50", "backbone_config": null}`, ""},
		{"audio_tokenizer_config.json", `{"audio_tokenizer_name_or_path": "a/codec"}`, "hf://a/codec"},
		{"processor_config.json", `{"audio_tokenizer": {"audio_tokenizer_name_or_path": "a/codec"}}`, "hf://a/codec"},
		{"sentence_bert_config.json", `{"tokenizer_name_or_path": "a/words"}`, "hf://a/words"},
		{"modules.json", `[{"path": "", "type": "x/code--st.Module"}, {"type": "sentence_transformers.models.Normalize"}]`, "hf://x/code include=*.py"},
		{"config.yaml", "  name: pyannote.audio.pipelines.X\n    segmentation: a/b@2022.07\n    embedding: $model/embedding", "hf://a/b@2022.07"},
		{"config.yaml", "params:\n    embedding: folder/file.bin", ""},
	} {
		r, _ := listOf("model.safetensors m.py")
		r.add(tc.file, int64(len(tc.content)), true, tc.content)
		if got := strings.Join(r.pack(t, "include=*.safetensors,"+tc.file).remedies(add), "\n"); got != tc.want {
			t.Errorf("%s: %q", tc.content, got)
		}
	}
}

func TestWhatCannotWorkInAVolume(t *testing.T) {
	const onnx, kernels = "onnx refuses the external data of m.onnx in", "fetches its kernels for "
	quantized := func(method string) string {
		return fmt.Sprintf(`{"quantization_config": {"quant_method": %q}}`, method)
	}
	for _, tc := range []struct{ others, file, content, want string }{
		{"m.onnx_data", "m.onnx", "", onnx},
		{"m.onnx.data", "m.onnx", "", onnx},
		{"weights.pb", "m.onnx", "", onnx},
		{"table", "m.onnx", "a graph whose tensor has \x0a\x08location\x12\x05table", onnx},
		{"other.onnx_data", "m.onnx", "a graph with a node that is called location", ""},
		{"model.safetensors", "config.json", quantized("fp8"), kernels + "fp8"},
		{"model.safetensors", "config.json", quantized("mxfp4"), kernels + "mxfp4"},
		{"model.safetensors", "config.json", quantized("awq"), ""},
	} {
		r, _ := listOf(tc.others)
		r.add(tc.file, int64(len(tc.content)), true, tc.content)
		p := r.pack(t, "")
		got := strings.Join(p.advice, "\n")
		isWarned := strings.Contains(got, "onnx refuses") || strings.Contains(got, kernels)
		if !strings.Contains(got, tc.want) || isWarned != (tc.want != "") || len(p.remedies(add)) > 0 {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestAdviceToSaveSpace(t *testing.T) {
	const unet = "model_index.json unet/diffusion_pytorch_model"
	for _, tc := range []struct{ files, words, want string }{
		{"model.safetensors original/a.pth", "", "weights=one"},
		{"model.safetensors original/a.pth", "weights=one", ""},
		{"model.safetensors model.onnx:10", "", "exclude=model.safetensors"},
		{
			"model-{1..2}-of-00002.safetensors model.safetensors.index.json consolidated.safetensors", "",
			"exclude=consolidated.safetensors | exclude=model-?????-of-00002.safetensors,model.safetensors.index.json",
		},
		{"model.safetensors.index.json consolidated.safetensors", "", ""},
		{"model.safetensors pytorch_model.bin onnx/model.onnx", "", "weights=one exclude=onnx/ | weights=one exclude=model.safetensors,pytorch_model.bin"},
		{"model.safetensors 2_Dense/model.safetensors onnx/model.onnx", "", "exclude=onnx/"},
		{"model.safetensors speech_tokenizer.onnx onnx/config.json", "", ""},
		{"pytorch_model.bin tf_model.h5", "", "exclude=*.h5"},
		// The annotation refuses a pattern that begins with a hyphen.
		{"model.safetensors tf/-tf_model.h5 vocoder.h5", "", "exclude=?tf_model.h5"},
		{"a-Q4_0.gguf parts/-b.gguf", "quantization=Q4_0", "exclude=?b.gguf"},
		{"a-Q2_K.gguf a-Q8_0.gguf mmproj-F16.gguf", "", "quantization=Q8_0"},
		{"model.safetensors a-Q4_K_M.gguf a-Q8_0.gguf", "", "exclude=*.gguf | quantization=Q4_K_M exclude=model.safetensors"},
		{"model.safetensors a-Q4_K_M.gguf a-Q8_0.gguf", "quantization=Q8_0", "exclude=model.safetensors"},
		{
			unet + ".safetensors " + unet[17:] + ".fp16.safetensors vae/diffusion_pytorch_model.safetensors", "",
			"exclude=unet/diffusion_pytorch_model.safetensors | exclude=diffusion_pytorch_model.fp16.safetensors",
		},
		{"model_index.json vae/diffusion_pytorch_model.safetensors flux.safetensors", "", ""},
	} {
		r, _ := listOf(tc.files)
		if got := strings.Join(r.pack(t, tc.words).remedies(save), " | "); got != tc.want {
			t.Errorf("%s of %s: %s", tc.words, tc.files, got)
		}
	}
}

// FuzzAdvice: whatever names and contents are, a warning is short and harmless, and its remedy can be parsed.
func FuzzAdvice(f *testing.F) {
	f.Add("chat.jinja", `{"auto_map": {"A": ["a/b--c.D"]}, "base_model_name_or_path": "a/b@c"}`)
	f.Add("global_step1/-a, b_optim_states.pt", `{"speculators_config": {"verifier": {"name_or_path": "a/b"}}}`)
	f.Add("onnx/-a, b.onnx", "  name: pyannote.audio.pipelines.X\n    embedding: a/b")
	f.Add("a. Add: hf:/x.model", `{"dsseEnvelope": {"payload": "e30="}}`)
	f.Add(strings.Repeat("é", 300)+"-Q4_0.gguf", "")
	f.Fuzz(func(t *testing.T, file, content string) {
		choice.KeepSigned(map[string]string{}, []byte(content))
		if model.CheckPath(file) != nil {
			return
		}
		r, _ := listOf("model.safetensors pytorch_model.bin")
		r.add("config.json", int64(len(content)), false, content)
		r.files = append(r.files, model.File{Path: file, Size: 1000})
		for _, words := range []string{"", "include=*.safetensors"} {
			p := r.pack(t, words)
			for _, text := range p.advice {
				if len(text) > 1024 || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
					t.Errorf("%q", text)
				}
			}
			for _, remedy := range append(p.remedies(add), p.remedies(save)...) {
				r.pack(t, words+" "+remedy)
			}
		}
	})
}
