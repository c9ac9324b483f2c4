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

	"github.com/shoal-project/shoal/model"
)

// maxRivals is the most models that get a warning of their own. A status has room for 16.
const maxRivals = 6

// anyQuantization matches what the names of one model's quantizations differ in.
var anyQuantization = regexp.MustCompile(`(?i)(UD-)?(` + knownQuantization + `)(-\?+-of-\d+)?`)

// warnOfGGUF warns of the GGUF models that a quantization keeps besides the one that the user means.
func (v *inventory) warnOfGGUF() (warnings []string) {
	want := v.globs.Quantization
	if want == "" || len(v.matched) > maxAdvised {
		return nil
	}
	models := ggufModels(v.matched)
	isWanted, err := matchQuantization(models, want)
	if err != nil { // earlier rules have other models
		return nil
	}
	var wanted, doubtful []model.File
	for _, f := range models {
		switch _, isKept := v.sizes[f.Path]; {
		case isWanted(f.Path):
			wanted = append(wanted, f)
		case isKept && !v.isNamedInFull(f.Path):
			doubtful = append(doubtful, f)
		}
	}
	warnings = v.warnOfRivals(models, wanted)
	if bytesOf(doubtful) > bytesOf(wanted)/sizeFactor {
		paths := missingIn(nil, doubtful)
		text := fmt.Sprintf("these files are not in %s, but stay because they may be parts of the model: %s. "+
			"A program that loads none of them does not read %s", asPattern(want), Names(seriesOf(paths)), sizeText(doubtful))
		warnings = append(warnings, withRemedy(text, toSaveSpace, v.excludeGGUF(paths)))
	}
	return warnings
}

// warnOfRivals returns a warning for each wanted model, the largest first, if there are several.
// Offline, llama.cpp takes the first that the node's file system lists.
func (v *inventory) warnOfRivals(models, wanted []model.File) (warnings []string) {
	sizes := sizesOfSeries(wanted)
	isUnnamed := func(f model.File) bool { return !v.isNamedInFull(f.Path) }
	if len(sizes) < 2 || !slices.ContainsFunc(wanted, isUnnamed) {
		return nil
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
		text := fmt.Sprintf("%d models match the quantization %s, so llama.cpp may load another one on each node: %s. "+
			"A program that needs only %s does not read %s", len(rivals), asPattern(v.globs.Quantization), Names(rivals),
			Names([]string{only}), units.BytesSize(float64(bytesOf(wanted)-sizes[only])))
		warnings = append(warnings, withRemedy(text, toSaveSpace, v.excludeGGUF(others)))
	}
	return warnings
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
