package choice

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// This file finds what the libraries will fetch when they load a model.

var (
	// hubName matches OWNER/NAME@REVISION, and Hugging Face's oldest models, which have no owner.
	hubName = regexp.MustCompile(`^([^@/]+/[^@/]+|(gpt2|t5|(distil|al|xlm-)?(ro)?bert)[\w-]*)(@\w([.-]?\w){0,40})?$`)
	// localFolder matches relative paths that look like the name on a hub.
	localFolder  = regexp.MustCompile(`^(models?|outputs?|checkpoints?|ckpts?|data|saves|pretrained(_models)?|weights)/`)
	pyannotePart = regexp.MustCompile(`(?m)^ +(?:segmentation|embedding): +["']?([^\s"']+)`)
	// priorInCard matches the pipeline that the header of a model card connects to its own (CONNECTED_PIPES_KEYS in
	// diffusers/pipelines/pipeline_loading_utils.py). Only the families in hasPrior load it.
	priorInCard = regexp.MustCompile(`(?m)^prior:\s*[-\[]\s*["']?([\w./-]+)`)
	hasPrior    = regexp.MustCompile(`"_class_name":\s*"(Kandinsky|Wuerstchen|StableCascade)`)
)

// needKernels are the quantizations whose code in transformers calls the library kernels (transformers/integrations).
var needKernels = []string{"fp8", "fbgemm_fp8", "mxfp4", "nvfp4", "eetq"}

// configFiles are the files in the top folder that may name other repositories.
var configFiles = []string{
	"config.json", "tokenizer_config.json", "preprocessor_config.json", "processor_config.json", "audio_tokenizer_config.json",
	"adapter_config.json", "sentence_bert_config.json", "config.yaml", moduleList, modularList, pipelineList,
}

// needs is what the configurations of a model ask for.
type needs struct {
	*inventory
	scheme           string
	others           map[string]includes // by the addresses of other repositories
	ownCode, harmony bool
	kernelsFor       string // the quantization for which transformers fetches kernels, or ""
}

// includes are the patterns for the files that are needed of a repository.
type includes []string

const allFiles = "*"

// option returns what follows the repository in the annotation.
func (patterns includes) option() string {
	if word := listOption("include", nil, patterns); word != "" && !slices.Contains(patterns, allFiles) {
		return " " + word
	}
	return ""
}

func (v *inventory) readNeeds(ctx context.Context) *needs {
	n := &needs{inventory: v, scheme: cmp.Or(v.Scheme, "hf://"), others: map[string]includes{}}
	for _, file := range configFiles {
		text, err := v.read(ctx, file)
		if err != nil {
			break // the packing reports that
		}
		switch text = userinput.Text(text); file {
		case "config.yaml":
			n.parsePyannote(text)
		case moduleList:
			n.parseModuleClasses(text)
		case modularList:
			n.parseModular(text)
		case pipelineList:
			n.readPrior(ctx, text)
		default:
			n.parseConfig(file, text)
		}
	}
	return n
}

// config has the fields by which the libraries name other repositories.
type config struct {
	audioTokenizer
	// Classes, which may be in another repository (transformers/dynamic_module_utils.py, transformers/pipelines/__init__.py).
	AutoMap   map[string]any `json:"auto_map"`
	Pipelines map[string]struct {
		Class string `json:"impl"`
	} `json:"custom_pipelines"`
	// The base model of an adapter (peft/auto.py).
	Base         string `json:"base_model_name_or_path"`
	BaseRevision string `json:"revision"`
	// The model that vLLM serves with a speculator (maybe_override_with_speculators in vllm/transformers_utils/config.py).
	Speculators struct {
		Verifier struct {
			Name string `json:"name_or_path"`
		} `json:"verifier"`
	} `json:"speculators_config"`
	// The two towers of Ultravox (vllm/model_executor/models/ultravox.py).
	TextModel  string `json:"text_model_id"`
	AudioModel string `json:"audio_model_id"`
	// A backbone whose configuration is not included (transformers/backbone_utils.py).
	Backbone       string    `json:"backbone"`
	BackboneConfig *struct{} `json:"backbone_config"`
	// Tokenizer counts in sentence-transformers (base/modules/transformer.py). peft reads it only for training.
	Tokenizer string `json:"tokenizer_name_or_path"`

	AudioTokenizer audioTokenizer `json:"audio_tokenizer"`
	Type           string         `json:"model_type"`
	// Quantization is at the top, also in a model with several parts.
	Quantization struct {
		Method string `json:"quant_method"`
	} `json:"quantization_config"`
}

// audioTokenizer is in a processor's configuration, or in a file of its own (transformers/processing_utils.py).
type audioTokenizer struct {
	Codec string `json:"audio_tokenizer_name_or_path"`
}

// parseConfig adds what a configuration of transformers, vLLM, peft or sentence-transformers asks for.
func (n *needs) parseConfig(file string, text []byte) {
	var c config
	_ = stream.UnmarshalJSON(text, &c, maxItems) // a field of another type leaves the others usable
	for _, value := range c.AutoMap {
		classes, _ := value.([]any) // of the slow and the fast tokenizer
		for _, class := range append(classes, value) {
			name, _ := class.(string)
			n.addClass(name)
		}
	}
	for _, pipeline := range c.Pipelines {
		n.addClass(pipeline.Class)
	}
	n.add(atRevision(c.Base, c.BaseRevision), allFiles)
	n.add(c.Speculators.Verifier.Name, allFiles)
	n.add(cmp.Or(c.Codec, c.AudioTokenizer.Codec), allFiles)
	if c.Type == "ultravox" {
		n.add(c.TextModel, allFiles)
		n.add(c.AudioModel, allFiles)
	}
	if c.BackboneConfig == nil && len(c.AutoMap) == 0 && strings.Contains(c.Backbone, "/") {
		n.add(c.Backbone, "config.json")
	}
	if file == "sentence_bert_config.json" {
		n.add(c.Tokenizer, allFiles)
	}
	n.harmony = n.harmony || c.Type == "gpt_oss"
	if slices.Contains(needKernels, c.Quantization.Method) {
		n.kernelsFor = c.Quantization.Method
	}
}

func (n *needs) parsePyannote(text []byte) {
	if bytes.Contains(text, []byte("name: pyannote.audio.pipelines.")) {
		for _, m := range pyannotePart.FindAllSubmatch(text, maxNamed) {
			n.add(string(m[1]), allFiles)
		}
	}
}

// parseModuleClasses adds the code of modules, which is found as in transformers (sentence_transformers/util/misc.py).
func (n *needs) parseModuleClasses(text []byte) {
	var modules []module
	_ = stream.UnmarshalJSON(text, &modules, maxParts)
	for _, m := range modules {
		if strings.Contains(m.Type, "--") {
			n.addClass(m.Type)
		}
	}
}

// parseModular adds the parts of a modular pipeline. diffusers prefers the model's own files for a part only if it loads
// a folder (_is_local_component in diffusers/modular_pipelines/modular_pipeline.py), or an ordinary pipeline.
func (n *needs) parseModular(text []byte) {
	parts, _ := parseParts(modularList, text) // FindGaps reports that
	usesOwnFiles := n.Name == "" || n.sizes[pipelineList] > 0
	for _, p := range parts {
		isOfPart := func(f model.File) bool { return path.Dir(f.Path) == p.folder && (!p.needsWeights || mayBeWeights(f)) }
		isUnwanted := !n.globs.Match(path.Join(p.folder, partConfig))
		if isUnwanted || usesOwnFiles && slices.ContainsFunc(n.Files, isOfPart) {
			continue
		}
		files := asPattern(p.folder) + "/"
		if p.folder == "." {
			files = allFiles
		}
		n.add(atRevision(p.repository, p.revision), files)
	}
}

func (n *needs) readPrior(ctx context.Context, pipeline []byte) {
	if !hasPrior.Match(pipeline) {
		return
	}
	card, _ := n.read(ctx, "README.md") // the packing reports that
	if m := priorInCard.FindSubmatch(card); m != nil {
		n.add(string(m[1]), allFiles)
	}
}

// addClass takes a class such as modeling.Model, or OWNER/NAME--modeling.Model.
func (n *needs) addClass(name string) {
	if repository, _, found := strings.Cut(name, "--"); found && repository != n.Name {
		n.add(repository, "*.py")
	} else if name != "" {
		n.ownCode = true
	}
}

func (n *needs) add(address, files string) {
	if n.isOtherRepository(address) {
		n.others[address] = append(n.others[address], files)
	}
}

// isOtherRepository reports whether an address is neither the model's own, nor a folder on its author's machine.
func (v *inventory) isOtherRepository(address string) bool {
	name, _, _ := strings.Cut(address, "@")
	valid := hubName.MatchString(address) && clientcache.ValidName(name) && !localFolder.MatchString(name)
	needsOwner := v.Scheme != "" && v.Scheme != "hf://"
	return valid && !strings.EqualFold(name, v.Name) && (!needsOwner || strings.Contains(name, "/"))
}

// atRevision returns NAME@REVISION, or only the name if that says the same or the revision cannot be written so.
func atRevision(name, revision string) string {
	if address := name + "@" + revision; revision != "main" && hubName.MatchString(address) {
		return address
	}
	return name
}

func (n *needs) warnings() (warnings []string) {
	if names := slices.Sorted(maps.Keys(n.others)); len(names) > 0 {
		var words []string
		for _, name := range names {
			words = append(words, n.scheme+name+n.others[name].option())
		}
		warnings = append(warnings, withRemedy("the model needs other repositories: "+Names(names), AddNeeded, words...))
	}
	if n.kernelsFor != "" {
		warnings = append(warnings, "on a GPU, transformers fetches its kernels for "+n.kernelsFor+" from Hugging Face: "+
			"an annotated Pod that runs it needs online=true. vLLM and SGLang bring their own kernels")
	}
	if n.harmony {
		warnings = append(warnings, "vLLM downloads the vocabulary of gpt-oss from openaipublic.blob.core.windows.net: "+
			"allow that, or set TIKTOKEN_ENCODINGS_BASE to a folder with o200k_base.tiktoken")
	}
	return warnings
}
