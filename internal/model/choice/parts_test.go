package choice_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
)

const (
	pipelineText = `{"_class_name": ["file", "Pipeline"], "boundary": 0.9, "layers": [1, 2], "sizes": ["small", "large"], "none": [],
"transformer": ["diffusers", "WanTransformer3DModel"], "transformer_2": [null, null], "vae": ["diffusers", "AutoencoderKLWan"],
"scheduler": ["diffusers", "UniPCMultistepScheduler"], "tokenizer": ["transformers", "T5TokenizerFast"]}`
	modulesText = `[{"path": "", "type": "sentence_transformers.models.Transformer"},
{"path": "1_Pooling", "type": "sentence_transformers.sentence_transformer.modules.pooling.Pooling"},
{"path": "2_Dense", "type": "sentence_transformers.models.Dense"}, {"path": "3_Normalize", "type": "sentence_transformers.models.Normalize"}]`
	modularText = `{"_blocks_class_name": "Blocks", "unused": [null, null, {"pretrained_model_name_or_path": null}],
"transformer": ["diffusers", "Model", {"pretrained_model_name_or_path": "acme/model", "subfolder": "transformer"}],
"vae": [null, null, {"repo": "a/base", "subfolder": "vae", "revision": null, "type_hint": ["diffusers", "AutoencoderKL"]}],
"tokenizer": ["transformers", "T5Tokenizer", {"pretrained_model_name_or_path": "a/base", "subfolder": "tokenizer"}],
"encoder": ["transformers", "T5Model", {"pretrained_model_name_or_path": "a/t5", "subfolder": "", "revision": "v1"}]}`

	settings      = "scheduler/scheduler_config.json tokenizer/spiece.model:2000000 vae/config.json "
	vae           = "vae/diffusion_pytorch_model.safetensors "
	onlyItsConfig = settings + vae + "transformer/config.json "
	transformer   = "transformer/diffusion_pytorch_model.safetensors "
)

// withList returns a model with a list of parts and further files.
func withList(list, text, files string) *repository {
	r, _ := listOf(files)
	r.add(list, int64(len(text)), true, text)
	return r
}

// checkVerdict compares the gaps with "", or with "refused: " or "warning: " and some words of the only sentence.
func checkVerdict(t *testing.T, name string, gaps choice.Gaps, want string) {
	t.Helper()
	kind, words, _ := strings.Cut(want, ": ")
	wanted := map[string][]string{"refused": gaps.Problems, "warning": gaps.Warnings}[kind]
	if len(gaps.Problems)+len(gaps.Warnings) != len(wanted) || want != "" && (len(wanted) != 1 || !strings.Contains(wanted[0], words)) {
		t.Errorf("%s: %q, want %q", name, gaps, want)
	}
}

func TestPartsOfPipelines(t *testing.T) {
	const noWeights = "the part transformer, which has no weights"
	for name, tc := range map[string]struct{ files, words, want string }{
		"whole":                    {onlyItsConfig + transformer, "", ""},
		"only a variant":           {onlyItsConfig + "transformer/diffusion_pytorch_model.fp16.bin", "", ""},
		"ONNX":                     {settings + vae + "transformer/model.onnx", "", ""},
		"an unknown format":        {onlyItsConfig + "transformer/model.rknn:2000000", "", ""},
		"weights in a subfolder":   {onlyItsConfig + "transformer/q4/a.gguf", "", ""},
		"stopped in a part":        {onlyItsConfig, "", "refused: " + noWeights},
		"a picture is no weights":  {onlyItsConfig + "transformer/a.png:2000000 b.mp4:2000000", "", "refused: " + noWeights},
		"training is no weights":   {onlyItsConfig + "transformer/training_args.bin", "", "refused: " + noWeights},
		"a file may replace it":    {onlyItsConfig + "wan-Q4_0.gguf", "", "warning: " + noWeights},
		"without its folder":       {settings + vae, "", "warning: the part transformer, which has no files"},
		"without its config":       {settings + vae + transformer, "", "warning: the part transformer, which has no config.json"},
		"without a scheduler":      {strings.TrimPrefix(onlyItsConfig, "scheduler/scheduler_config.json") + transformer, "", "warning: the part scheduler"},
		"parts beside the list":    {vae + "vae/config.json config.json diffusion_pytorch_model.bin scheduler_config.json", "", ""},
		"excluded":                 {onlyItsConfig + transformer, "exclude=transformer/", ""},
		"excluded and missing":     {onlyItsConfig, "exclude=trans*", ""},
		"its weights are excluded": {onlyItsConfig + "transformer/w-1.safetensors", "exclude=transformer/w-*", ""},
		"all weights are excluded": {onlyItsConfig + transformer, "exclude=*.safetensors", ""},
		"only another is included": {onlyItsConfig + transformer, "include=*.json,vae/,tokenizer/", ""},
		"a tokenizer is excluded":  {onlyItsConfig + transformer, "exclude=tokenizer", ""},
		"another part is excluded": {onlyItsConfig, "exclude=tokenizer", "refused: " + noWeights},
		"it lacks the variant": {
			onlyItsConfig + "transformer/diffusion_pytorch_model.fp16.safetensors", "include=*.json,*.model,*.fp16.*",
			"warning: the part vae, whose weights are all left out",
		},
	} {
		r := withList("model_index.json", pipelineText, tc.files)
		checkVerdict(t, name+", on a hub", r.pack(t, tc.words).gaps, strings.Replace(tc.want, "refused", "warning", 1))
		r.isCopy = true
		checkVerdict(t, name, r.pack(t, tc.words).gaps, tc.want)
	}
}

func TestOtherListsOfParts(t *testing.T) {
	const (
		pipeline, modular, modules = "model_index.json", "modular_model_index.json", "modules.json"
		embedder                   = "model.safetensors 1_Pooling/config.json 2_Dense/config.json "
	)
	with := func(entry string) string { return `{"vae": ["diffusers", "AutoencoderKL"], ` + entry + "}" }
	whole := vae + "vae/config.json "
	for name, tc := range map[string]struct{ list, text, files, want string }{
		"only configurations": {pipeline, with(`"a": 1`), "vae/config.json", "warning: the part vae"},
		"a safety checker":    {pipeline, with(`"safety_checker": ["transformers", "Checker"]`), whole + "safety_checker/config.json", "warning: safety_checker"},
		"own code":            {pipeline, with(`"a": ["code", "Helper"]`), whole + "a/code.py", ""},
		"an own model":        {pipeline, with(`"a": ["code", "Net"]`), whole + "a/code.py a/config.json", "warning: the part a,"},
		"a guider":            {pipeline, with(`"guider": ["diffusers", "ClassifierFreeGuidance"]`), whole + "guider/guider_config.json", ""},
		"an audio tokenizer":  {pipeline, with(`"a": ["diffusers", "AceStepAudioTokenizer"]`), whole + "a/config.json", "refused: the part a,"},
		"outside the model":   {pipeline, with(`"../a": ["diffusers", "Model"]`), whole, ""},
		"a byte order mark":   {pipeline, "\ufeff" + pipelineText, onlyItsConfig, "refused: transformer"},
		"cut off":             {pipeline, pipelineText[:100], onlyItsConfig, "warning: no valid list"},
		"empty":               {pipeline, "", onlyItsConfig, "warning: is empty"},
		"in a subfolder":      {"b/" + pipeline, with(`"a": 1`), whole + "b/vae/config.json", "warning: b/model_index.json lists the part b/vae"},

		"modular": {modular, `{"vae": ["diffusers", "Model", {"repo": "/out", "subfolder": "v"}]}`, whole, "warning: the part v,"},

		"all modules":        {modules, modulesText, embedder + "2_Dense/pytorch_model.bin", ""},
		"an empty head":      {modules, modulesText, embedder, "warning: the part 2_Dense, which has no weights"},
		"without pooling":    {modules, modulesText, "onnx/model.onnx 2_Dense/model.safetensors", "warning: the part 1_Pooling, which has no files"},
		"only the head":      {modules, modulesText, "1_Pooling/config.json 2_Dense/model.safetensors", "warning: needs weights in its own folder"},
		"of another program": {modules, `{"modules": ["first", "second"], // and a comment`, "", ""},
	} {
		r := withList(tc.list, tc.text, tc.files)
		r.isCopy = true
		checkVerdict(t, name, r.pack(t, "").gaps, tc.want)
	}
}

func TestRepositoriesOfPipelines(t *testing.T) {
	const own, all = "transformer/config.json " + transformer, "hf://a/base include=tokenizer/,vae/ hf://a/t5@v1"
	for name, tc := range map[string]struct{ files, words, want string }{
		"elsewhere":              {own, "", all},
		"a name goes to the hub": {own + vae, "", all},
		"an ordinary pipeline":   {own + vae + "model_index.json:5", "", "hf://a/base include=tokenizer/ hf://a/t5@v1"},
		"excluded":               {own, "exclude=vae/,tokenizer/", "hf://a/t5@v1"},
	} {
		p := withList("modular_model_index.json", modularText, tc.files).pack(t, tc.words)
		if checkVerdict(t, name, p.gaps, ""); !slices.Equal(p.remedies(add), []string{tc.want}) {
			t.Errorf("%s: %q", name, p.advice)
		}
	}
	for class, want := range map[string][]string{"KandinskyV22Pipeline": {"hf://a/prior"}, "FluxPipeline": nil} {
		const card = "---\nlicense: mit\nprior:\n- a/prior\n---\n"
		r := withList("model_index.json", `{"_class_name": "`+class+`"}`, "")
		r.add("README.md", int64(len(card)), true, card)
		if got := r.pack(t, "").remedies(add); !slices.Equal(got, want) {
			t.Errorf("%s: %q", class, got)
		}
	}
}

// A source that fails must not get a model past the check.
func TestUnreadableListOfParts(t *testing.T) {
	down := errors.New("down")
	listed := choice.Listed{
		Files: []model.File{{Path: "model_index.json", Size: 100}},
		Open:  func(context.Context, string) (io.ReadCloser, error) { return nil, down },
	}
	var s listedSource
	if _, err := choice.ForRemote(source.Globs{}).Narrow(t.Context(), listed, &s.Outcome); err != nil {
		t.Fatal(err)
	}
	if _, err := choice.FindGaps(t.Context(), &s); !errors.Is(err, down) {
		t.Error(err)
	}
}

// checkAnyList: whatever a list says, its sentences are short and harmless, its remedies can be parsed, and a model on
// a hub is not refused.
func checkAnyList(t *testing.T, text string) {
	for _, list := range []string{"model_index.json", "modular_model_index.json", "modules.json"} {
		r := withList(list, text, onlyItsConfig)
		p := r.pack(t, "")
		for _, sentence := range p.gaps.Warnings {
			if len(sentence) >= 300 || strings.Contains(sentence, add) || strings.ContainsFunc(sentence, func(r rune) bool { return r < ' ' || r > '~' }) {
				t.Errorf("%q gives %q", text, sentence)
			}
		}
		for _, remedy := range p.remedies(add) {
			r.pack(t, remedy)
		}
		if len(p.gaps.Problems) > 0 {
			t.Errorf("%q gives %q", text, p.gaps.Problems)
		}
	}
}

func TestChangedListsOfParts(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	marks := []string{"", "/", "../", `\n`, `\u001b`, "é", " ", ",", "-", "null", "@", add, strings.Repeat("x", 200)}
	for _, text := range []string{pipelineText, modulesText, modularText} {
		for range 300 {
			at := random.IntN(len(text))
			checkAnyList(t, text[:at]+marks[random.IntN(len(marks))]+text[at+random.IntN(2):])
		}
	}
}

func FuzzListsOfParts(f *testing.F) {
	f.Add(pipelineText)
	f.Add(modulesText)
	f.Add(modularText)
	f.Fuzz(checkAnyList)
}
