package choice

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/source"
)

// Limits of the files that advice is about, of a message in a status in bytes, and of the API's lists of patterns.
const maxAdvised, maxWarning, maxPatterns = 10_000, 1024, 32

var (
	// companion matches the names of tokenizers, templates, configurations, indexes and code.
	companion = regexp.MustCompile(`config.*\.json$|^config\.yaml$|^(tokenizer|vocab|merges|chat_template).*\.(json|txt|model.*)$|` +
		`^((modular_)?model_index|modules|params|tekken|normalizer|added_tokens|special_tokens_map)\.json$|` +
		`\.(jinja|model|tiktoken|spm|py|index(\.\w+)?\.json)$`)
	// partFolder matches the folders whose files belong to the model above them.
	partFolder = regexp.MustCompile(`(^|/)(tokenizer(_\d)?|scheduler|feature_extractor|(image_)?processor|\d_\w+|additional_chat_templates)$`)
	modelCode  = regexp.MustCompile(`(^|/)(modeling|configuration|tokenization)_\w+\.py$`)
	// special matches what a word of the annotation cannot hold, and what is special in a pattern.
	// No pattern may begin with a hyphen, and advice also uses the last part of a path alone.
	special = regexp.MustCompile(`(^|/)-|[^\w./+-]`)
)

// One of these separates a warning from its remedy, which is in words of the annotation
// shoal.dev/use. Admission reads the remedy from status.warnings, so they are a stored format.
const (
	AddNeeded  = ". Add: "
	AddSmaller = ". To save space, add: "
)

// Advice returns warnings about what a program will miss, and then about what it will not read.
// A remedy follows AddNeeded or AddSmaller.
func (o *Outcome) Advice(ctx context.Context) []string {
	v := o.last.Load()
	if v == nil {
		return nil
	}
	n := v.readNeeds(ctx)
	return slices.Concat(v.warnOfDropped(n.ownCode), n.warnings(), v.warnOfONNX(ctx), v.warnOfGGUF(), v.warnOfTraining(), v.warnOfSpace())
}

// warnOfDropped warns of the companions that the patterns leave out although their weights are packed.
func (v *inventory) warnOfDropped(ownCode bool) (warnings []string) {
	packed := map[string]bool{} // the sets, and all folders above them. GGUF files need no companions.
	for name := range v.sets {
		counts := !weights.IsGGUF(name) && !copyFolder.MatchString(name) && v.copies[name] == ""
		for at := name; counts && !packed[at]; at = path.Dir(at) {
			packed[at] = true
		}
	}
	ownCode = ownCode || slices.ContainsFunc(v.dropped, modelCode.MatchString)
	var notIncluded, excluded, patterns, culprits []string
	for _, file := range slices.Sorted(slices.Values(v.dropped)) {
		owner := cmp.Or(setName(file), partFolder.ReplaceAllString(path.Dir(file), ""), ".")
		name, isCode := path.Base(file), path.Ext(file) == ".py"
		by := slices.DeleteFunc(slices.Clone(v.globs.Exclude), func(pattern string) bool {
			return source.Globs{Exclude: []string{pattern}, Rules: v.globs.Rules}.Match(file)
		})
		switch {
		case !packed[owner] || isCode && !ownCode:
		case slices.ContainsFunc(by, func(pattern string) bool { return path.Base(pattern) == name }):
		case len(by) > 0:
			excluded, culprits = append(excluded, file), append(culprits, by...)
		case isCode:
			notIncluded, patterns = append(notIncluded, file), append(patterns, "*.py")
		default:
			notIncluded, patterns = append(notIncluded, file), append(patterns, asPattern(name))
		}
	}
	const text = "the patterns leave out files that programs load with the weights: "
	if len(notIncluded) > 0 {
		words := listOption("include", v.globs.Include, patterns)
		warnings = append(warnings, withRemedy(text+Names(notIncluded), AddNeeded, words))
	}
	if len(excluded) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s%s; change the exclude pattern %.50q", text, Names(excluded), culprits[0]))
	}
	return warnings
}

// asPattern returns a pattern for a path. It has only ASCII characters, and cannot steer a terminal.
func asPattern(name string) string { return special.ReplaceAllString(name, "${1}?") }

// Names returns the first names for a message, in about 300 bytes.
func Names(names []string) string { return namesWithin(names, 250) }

// namesWithin adds no further name once the text has more than limit bytes.
func namesWithin(names []string, limit int) (text string) {
	for i, name := range names {
		if len(text) > limit {
			return fmt.Sprintf("%s and %d more", text, len(names)-i)
		}
		text = strings.TrimPrefix(fmt.Sprintf("%s, %.100s", text, asPattern(name)), ", ")
	}
	return text
}

// listOption returns a word that adds patterns to the given ones, or "" if the API would refuse them.
func listOption(option string, given, added []string) string {
	added = slices.Compact(slices.Sorted(slices.Values(added)))
	if len(given)+len(added) > maxPatterns || slices.ContainsFunc(added, func(p string) bool { return len(p) > 256 }) {
		return ""
	}
	return option + "=" + strings.Join(added, ",")
}

// withRemedy appends lead and words to a warning, unless a word is "" or a status would cut them.
func withRemedy(text, lead string, words ...string) string {
	if whole := text + lead + strings.Join(words, " "); len(whole) <= maxWarning && !slices.Contains(words, "") {
		return whole
	}
	return text
}
