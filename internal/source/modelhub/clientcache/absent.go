package clientcache

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// When the hub says that a file does not exist, huggingface_hub notes that in the folder .no_exist. Offline, a
// library can tell a file that the model lacks from one that was never downloaded only by such a note. For example,
// transformers loads a tokenizer without config.json only if it finds one.

// optionalFiles are the names for which transformers, sentence-transformers, peft, diffusers, timm and vLLM ask
// without knowing whether they exist. The most important ones come first.
var optionalFiles = strings.Fields(`
	config.json adapter_config.json generation_config.json tokenizer_config.json
	processor_config.json preprocessor_config.json video_preprocessor_config.json audio_tokenizer_config.json
	chat_template.jinja chat_template.json added_tokens.json special_tokens_map.json normalizer.json
	tokenizer.json tokenizer.model vocab.json vocab.txt merges.txt spiece.model sentencepiece.bpe.model
	model.safetensors model.safetensors.index.json pytorch_model.bin pytorch_model.bin.index.json
	adapter_model.safetensors diffusion_pytorch_model.safetensors diffusion_pytorch_model.safetensors.index.json
	modules.json config_sentence_transformers.json sentence_bert_config.json README.md
	custom_generate/generate.py hf_quant_config.json params.json`)

// maxNotes bounds the time that a mount takes, also for a repository with thousands of checkpoints.
const maxNotes = 4096

// absentFiles returns the paths of the optional files that a model lacks, at its top and in each folder with a
// configuration.
func absentFiles(files []File) (absent []string) {
	has, isConfigured := map[string]bool{}, map[string]bool{}
	for _, f := range files {
		has[f.Path] = true
		if strings.HasSuffix(f.Path, "config.json") || path.Base(f.Path) == "tokenizer.json" {
			isConfigured[path.Dir(f.Path)] = true
		}
	}
	delete(isConfigured, ".")
	folders := append([]string{"."}, slices.Sorted(maps.Keys(isConfigured))...)
	for _, name := range optionalFiles {
		for _, folder := range folders {
			if len(absent) == maxNotes {
				return absent
			}
			if at := path.Join(folder, name); !has[at] {
				absent = append(absent, at)
			}
		}
	}
	return absent
}
