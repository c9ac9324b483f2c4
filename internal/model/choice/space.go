package choice

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
)

// format is a form of the weights among which a program chooses.
type format struct {
	name  string // for a warning; "" if no advice keeps the format
	sets  *regexp.Regexp
	torch bool // whether transformers and diffusers load it, from each folder of a pipeline
}

var (
	standard = &format{"the default files of transformers or diffusers", regexp.MustCompile(`(^|/)(model\.safetensors|(diffusion_)?pytorch_model\.(safetensors|bin))$`), true}
	fp16     = &format{"the variant fp16", regexp.MustCompile(`model\.fp16\.(safetensors|bin)$`), true}
	gguf     = &format{"GGUF", regexp.MustCompile(`(?i)\.gguf$`), false}
	other    = &format{"", regexp.MustCompile(`^coreml/|model\.non_ema\.|(tf|flax|rust)_model\.(h5|msgpack|ot)$`), false}
	// formats has the most common first.
	formats = []*format{
		standard, fp16,
		{"the variant bf16", regexp.MustCompile(`model\.bf16\.(safetensors|bin)$`), true},
		{"the variant fp32", regexp.MustCompile(`model\.fp32\.(safetensors|bin)$`), true},
		{"Mistral's own format", regexp.MustCompile(`^consolidated\.safetensors$`), false},
		gguf,
		{"ONNX", regexp.MustCompile(`^onnx/|(^|/)(\w*coder\w*_)?model\w*\.onnx([._]data)?$`), false},
		{"OpenVINO", regexp.MustCompile(`(^|/)openvino_[^/]+$`), false},
		other,
	}
	denoiser     = regexp.MustCompile(`^(unet|transformer)/[^/]+$`) // the main part of a pipeline
	exportFolder = regexp.MustCompile(`^(onnx|openvino|coreml)/`)
	ownExtension = regexp.MustCompile(`\.(onnx|onnx_data|gguf|h5|msgpack|ot)$`) // that only one format has
	shardNumber  = regexp.MustCompile(`\d{5}-of-`)
)

// formatOf returns the format of a set, or nil if every program may need it.
func formatOf(name string, pipeline bool) *format {
	atTop := path.Dir(name) == "."
	for _, f := range formats {
		if f.sets.MatchString(name) && (!f.torch || atTop || pipeline) {
			return f
		}
	}
	if pipeline && atTop && !strings.Contains(strings.ToLower(name), "lora") {
		return other // the pipeline in one file
	}
	return nil
}

// canAdviseExcludes is false if a signature needs all files, or if the search for patterns would take too long.
func (v *inventory) canAdviseExcludes() bool {
	return v.sizes[modelSig] == 0 && len(v.Files) <= maxAdvised
}

// isWorthSaving is false up to a twentieth, which is not worth another download.
func isWorthSaving(bytes, of int64) bool { return bytes > of/20 }

// layout returns the formats of each folder, and those that hold the whole model, the most common first.
func (v *inventory) layout(pipeline bool) (inFolder map[string][]*format, whole []*format) {
	if !v.canAdviseExcludes() {
		return nil, nil
	}
	inFolder = map[string][]*format{}
	found := map[*format]bool{}
	for name := range v.sets {
		f, dir := formatOf(name, pipeline), path.Dir(name)
		if !slices.Contains(inFolder[dir], f) {
			inFolder[dir] = append(inFolder[dir], f)
		}
		found[f] = found[f] || !pipeline || denoiser.MatchString(name)
	}
	isModel := func(f model.File) bool { return !ggufHelper.MatchString(path.Base(f.Path)) }
	hasOnlyGGUF := !slices.ContainsFunc(v.Files, func(f model.File) bool { return isWeights(f.Path) && !isGGUF(f.Path) })
	hasGGUFModel := hasOnlyGGUF || slices.ContainsFunc(ggufModels(v.Files), isModel)
	found[gguf] = found[gguf] && hasGGUFModel
	whole = slices.Clone(formats)
	if pipeline { // their quick starts ask for fp16 if it exists
		whole[0], whole[1] = fp16, standard
	}
	return inFolder, slices.DeleteFunc(whole, func(f *format) bool {
		return !found[f] || f == other || v.globs.Quantization != "" && f != gguf
	})
}

// excludesFor returns patterns for the sets that a program does not read.
func (v *inventory) excludesFor(isUnread func(set string) bool) source.Globs {
	var unread, needed []string
	for _, file := range slices.Sorted(maps.Keys(v.sizes)) {
		if name := setName(file); v.sets[name].bytes > 0 && isUnread(cmp.Or(v.copies[name], name)) {
			unread = append(unread, file)
		} else if isWeights(file) || !exportFolder.MatchString(file) {
			needed = append(needed, file)
		}
	}
	return findExcludes(unread, needed, func(file string) []string {
		shards := shardNumber.ReplaceAllString(asPattern(file), "?????-of-")
		return []string{exportFolder.FindString(file), "*" + ownExtension.FindString(file), path.Base(shards), shards}
	})
}

// findExcludes takes for each unread file the first of its patterns that matches no needed file. It
// returns none if that fails for one file, because a pattern cannot name only the top folder.
func findExcludes(unread, needed []string, patternsOf func(file string) []string) (g source.Globs) {
	for _, file := range unread {
		if !g.Match(file) {
			continue
		}
		widestFirst := patternsOf(file)
		i := slices.IndexFunc(widestFirst, func(pattern string) bool {
			one := source.Globs{Exclude: []string{pattern}}
			return !one.Match(file) && !slices.ContainsFunc(needed, func(name string) bool { return !one.Match(name) })
		})
		if i < 0 || len(g.Exclude) == maxPatterns {
			return source.Globs{}
		}
		g.Exclude = append(g.Exclude, widestFirst[i])
	}
	return g
}

// warnOfSpace returns a warning for each format that would save space, or else one for weights=one.
func (v *inventory) warnOfSpace() (warnings []string) {
	packed, oneCopy := v.Files, withoutCopies(v.Files, v.copies)
	if v.globs.OneCopy {
		packed = oneCopy
	}
	saves := func(rest, of []model.File) bool { return isWorthSaving(bytesOf(of)-bytesOf(rest), bytesOf(of)) }
	saved := func(rest []model.File) string { return units.BytesSize(float64(bytesOf(packed) - bytesOf(rest))) }
	pipeline := v.sizes[pipelineList] > 0 && slices.ContainsFunc(slices.Collect(maps.Keys(v.sets)), denoiser.MatchString)
	inFolder, whole := v.layout(pipeline)
	for _, want := range whole {
		excludes := v.excludesFor(func(set string) bool {
			f, here := formatOf(set, pipeline), inFolder[path.Dir(set)]
			if f != nil && f.torch && want.torch && !slices.Contains(here, want) { // diffusers falls back on the default
				return f != standard && slices.Contains(here, standard)
			}
			return f != nil && f != want
		})
		rest := slices.DeleteFunc(slices.Clone(oneCopy), func(f model.File) bool { return !excludes.Match(f.Path) })
		text, words := "a program that loads "+want.name, []string{}
		if len(packed) > len(oneCopy) {
			text, words = "weights=one alone saves "+saved(oneCopy)+"; "+text, []string{"weights=one"}
		}
		if all := quantizations(ggufModels(rest)); len(all) > 1 && v.globs.Quantization == "" && want == gguf {
			usual := all[max(0, slices.IndexFunc(all, func(q string) bool { return q == "Q4_K_M" || q == "Q8_0" }))] // as llama.cpp
			rest, _ = v.chooseGGUF(rest, usual)
			text, words = text+" in one of the quantizations "+Names(all), append(words, "quantization="+usual)
		}
		if len(excludes.Exclude) > 0 {
			words = append(words, listOption("exclude", v.globs.Exclude, excludes.Exclude))
		}
		if saves(rest, oneCopy) {
			warnings = append(warnings, withRemedy(text+" does not read "+saved(rest), AddSmaller, words...))
		}
	}
	if len(warnings) == 0 && saves(oneCopy, packed) {
		return []string{"weights=one saves " + saved(oneCopy) + ": " + Names(missingIn(oneCopy, packed)) + AddSmaller + "weights=one"}
	}
	return warnings
}
