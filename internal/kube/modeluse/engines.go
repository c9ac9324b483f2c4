package modeluse

import (
	"cmp"
	"encoding/json"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file reads the options of vLLM, SGLang, llama.cpp, TGI and TEI.

// namedRepository is a repository that an option of an engine names.
type namedRepository struct {
	name, revision, quantization string
	needsWeights                 bool
	// mayBeFolder means that the engine may find a folder with this relative path, and would then load that.
	mayBeFolder bool
}

var (
	// engineWord matches the last word before the options of an engine, together with the word before it.
	engineWord = regexp.MustCompile(`(^|[ /])((vllm|sglang) serve|vllm\.entrypoints\.[\w.]+|sglang\.launch_server|` +
		`dynamo\.(vllm|sglang)|llama-(server|cli)|text-generation-launcher|text-embeddings-router)$`)
	engineImage   = regexp.MustCompile(`vllm|sglang|llama\.cpp|text-(generation|embeddings)-inference`)
	wholeName     = whole(repository)
	changesFolder = regexp.MustCompile(`\bcd\s`)
	modelOptions  = []string{"--model", "--model-path", "--model-id"}
	draftOptions  = []string{
		"--spec-model", "--speculative-model", "--speculative-config.model", // vLLM
		"--speculative-draft-model-path", "--speculative-draft-model", // SGLang
	}
	adapterOptions    = []string{"--lora-modules", "--lora-paths"}
	llamaModelOptions = []string{"-hf", "-hfr", "--hf-repo"}
	llamaDraftOptions = []string{"-hfd", "-hfrd", "--hf-repo-draft", "--spec-draft-hf"}
)

// engineOptions are the values of each option, by its name with dashes. Those before the first option have the name "".
type engineOptions map[string][]string

func parseOptions(words []string) engineOptions {
	options, name := engineOptions{}, ""
	for _, word := range words {
		if !strings.HasPrefix(word, "-") {
			options[name] = append(options[name], word)
			continue
		}
		flag, value, hasValue := strings.Cut(word, "=")
		name = strings.ReplaceAll(flag, "_", "-")
		if options[name] = nil; hasValue { // the last one counts
			options[name] = []string{value}
		}
	}
	return options
}

// first returns the value of the first of these options that has one, or "".
func (o engineOptions) first(names ...string) string {
	for _, name := range names {
		if values := o[name]; len(values) > 0 {
			return values[0]
		}
	}
	return ""
}

func (o engineOptions) model() string { return cmp.Or(o.first(""), o.first(modelOptions...)) }

// engineCalls returns the options of each engine that the container is sure to run.
func (p *program) engineCalls() (calls []engineOptions) {
	for _, words := range p.commands() {
		start := -1
		for i := range words {
			if start < 0 && words[0] != "echo" && engineWord.MatchString(strings.Join(words[max(i-1, 0):i+1], " ")) {
				start = i + 1
			}
		}
		switch {
		case start >= 0:
			calls = append(calls, parseOptions(words[start:]))
		case len(p.Command) == 0 && engineImage.MatchString(p.Image):
			options := parseOptions(words)
			if !vllmImage.MatchString(p.Image) { // these words may be another command
				delete(options, "")
			}
			calls = append(calls, options)
		}
	}
	return calls
}

// engineRepositories returns the repositories that the container's engines load. Those with weights come first.
func (p *program) engineRepositories() (all []namedRepository) {
	for _, options := range p.engineCalls() {
		all = append(all, options.repositories()...)
	}
	all = slices.DeleteFunc(all, func(r namedRepository) bool {
		return !wholeName.MatchString(r.name) || localPath.MatchString(r.name)
	})
	for i, r := range all {
		inVolume := p.WorkingDir != "" && p.mountAround(path.Join(p.WorkingDir, r.name)).Name != ""
		all[i].mayBeFolder = inVolume || changesFolder.MatchString(p.line)
	}
	return all
}

// repositories also returns values that are empty, or paths.
func (o engineOptions) repositories() (all []namedRepository) {
	add := func(value, revision string, needsWeights bool) {
		name, quantization, _ := strings.Cut(value, ":")
		all = append(all, namedRepository{name: name, revision: revision, quantization: quantization, needsWeights: needsWeights})
	}
	add(o.model(), o.first("--revision"), true)

	var draft struct{ Model, Revision string }
	_ = json.Unmarshal([]byte(o.first("--speculative-config", "-sc")), &draft) // the engine reports a mistake
	draft.Revision = cmp.Or(draft.Revision, o.first("--speculative-config.revision", "--speculative-draft-model-revision"))
	add(cmp.Or(draft.Model, o.first(draftOptions...)), draft.Revision, true)

	for _, option := range adapterOptions {
		for _, value := range o[option] { // REPOSITORY, NAME=REPOSITORY or JSON
			adapter := struct{ Path string }{value[strings.Index(value, "=")+1:]}
			_ = json.Unmarshal([]byte(value), &adapter)
			add(adapter.Path, "", true)
		}
	}
	addGGUF := func(value string) {
		name, quantization, _ := strings.Cut(value, ":")
		add(name+":"+cmp.Or(quantization, "Q4_K_M"), "", true) // the default of llama.cpp
	}
	if o.first("-hff", "--hf-file") == "" { // that option replaces the quantization
		addGGUF(o.first(llamaModelOptions...))
	}
	addGGUF(o.first(llamaDraftOptions...))
	tokenizer, revision := cmp.Or(o.first("--tokenizer", "--tokenizer-path"), o.model()), o.first("--tokenizer-revision")
	if isOfModel := tokenizer == o.model(); !isOfModel || revision != "" {
		add(tokenizer, revision, isOfModel)
	}
	add(o.first("--hf-config-path"), "", false)
	return all
}
