package choice

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/internal/model"
)

// maxRivals is the most models that get a warning of their own. A status has room for 16.
const maxRivals = 6

// anyQuantization matches what the names of one model's quantizations differ in.
var anyQuantization = regexp.MustCompile(`(?i)(UD-)?(` + knownQuantization + `)(-\?+-of-\d+)?`)

// Ambiguity says how to choose among several models that have the quantization of the last listing.
// It is "" if there is only one, or if the patterns name each in full.
func (o *Outcome) Ambiguity() string {
	v := o.last.Load()
	if v == nil {
		return ""
	}
	text, rivals := v.findRivals(v.wantedGGUF())
	if len(rivals) == 0 {
		return ""
	}
	for _, r := range rivals {
		if r.exclude != "" {
			text = withRemedy(text, ". For "+Names([]string{r.series})+", add ", r.exclude)
		}
	}
	return text + ". If a program needs them all, name each in include, as in include=*,FILE,FILE"
}

// wantedGGUF returns the GGUF models, and those of them that have the quantization.
func (v *inventory) wantedGGUF() (models, wanted []model.File) {
	if v.globs.Quantization == "" || len(v.matched) > maxAdvised {
		return nil, nil
	}
	models = ggufModels(v.matched)
	isWanted, err := matchQuantization(models, v.globs.Quantization)
	if err != nil { // earlier rules have other models
		return nil, nil
	}
	return models, slices.DeleteFunc(slices.Clone(models), func(f model.File) bool { return !isWanted(f.Path) })
}

// warnOfGGUF warns of the GGUF models that a quantization keeps besides the one that the user means.
// A model that was packed with rivals keeps them, so each of them gets a warning.
func (v *inventory) warnOfGGUF() (warnings []string) {
	models, wanted := v.wantedGGUF()
	sizes := sizesOfSeries(wanted)
	problem, rivals := v.findRivals(models, wanted)
	for _, r := range rivals {
		text := fmt.Sprintf("%s. A program that needs only %s does not read %s",
			problem, Names([]string{r.series}), units.BytesSize(float64(bytesOf(wanted)-sizes[r.series])))
		warnings = append(warnings, withRemedy(text, AddSmaller, r.exclude))
	}
	doubtful := slices.DeleteFunc(models, func(f model.File) bool {
		_, isWanted := sizes[seriesName(f.Path)]
		_, isKept := v.sizes[f.Path]
		return isWanted || !isKept || v.isNamedInFull(f.Path)
	})
	if bytesOf(doubtful) > bytesOf(wanted)/sizeFactor {
		paths := missingIn(nil, doubtful)
		text := fmt.Sprintf("these files are not in %s, but stay because they may be parts of the model: %s. "+
			"A program that loads none of them does not read %s",
			asPattern(v.globs.Quantization), Names(seriesOf(paths)), sizeText(doubtful))
		warnings = append(warnings, withRemedy(text, AddSmaller, v.excludeGGUF(paths)))
	}
	return warnings
}

// rival is one of several models with the wanted quantization. exclude is the option that keeps only this one, or "".
type rival struct{ series, exclude string }

// findRivals returns the largest wanted models, and what is wrong with them, if there are several.
// Offline, llama.cpp takes the first that the node's file system lists.
func (v *inventory) findRivals(models, wanted []model.File) (problem string, largest []rival) {
	sizes := sizesOfSeries(wanted)
	isUnnamed := func(f model.File) bool { return !v.isNamedInFull(f.Path) }
	if len(sizes) < 2 || !slices.ContainsFunc(wanted, isUnnamed) {
		return "", nil
	}
	rivals := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b))
	})
	names := map[string]string{} // by series
	for _, f := range wanted {
		names[seriesName(f.Path)] = modelName(f.Path)
	}
	isRival := map[string]bool{}
	for _, name := range names {
		isRival[name] = true
	}
	for _, only := range rivals[:min(len(rivals), maxRivals)] {
		var others []string
		for _, f := range models {
			series, name := seriesName(f.Path), modelName(f.Path)
			_, isWanted := sizes[series]
			isOther := isWanted && series != only
			// Without its wanted file, the other quantizations of a model would count as parts.
			wouldReturn := isRival[name] && name != names[only]
			if isOther || wouldReturn {
				others = append(others, f.Path)
			}
		}
		largest = append(largest, rival{only, v.excludeGGUF(others)})
	}
	return fmt.Sprintf("%d models match the quantization %s, so llama.cpp may load another one on each node: %s",
		len(rivals), asPattern(v.globs.Quantization), Names(rivals)), largest
}

// excludeGGUF returns the option that removes these files and no other packed one, or "".
func (v *inventory) excludeGGUF(unread []string) string {
	slices.Sort(unread)
	needed := slices.DeleteFunc(slices.Sorted(maps.Keys(v.sizes)), func(file string) bool {
		_, found := slices.BinarySearch(unread, file)
		return found
	})
	excludes := findExcludes(unread, needed, func(file string) []string {
		series := asPattern(seriesName(file))
		name := path.Base(series)
		sameLength := func(text string) string { return strings.Repeat("?", len(text)) }
		return []string{
			strings.ReplaceAll(anyQuantization.ReplaceAllString(name, "*"), "**", "*"),
			anyQuantization.ReplaceAllStringFunc(name, sameLength), name, series,
		}
	})
	if len(excludes.Exclude) == 0 {
		return ""
	}
	return listOption("exclude", v.globs.Exclude, excludes.Exclude)
}
