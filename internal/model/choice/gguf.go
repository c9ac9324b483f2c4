package choice

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/weights"
)

// This file finds the GGUF files that the option Quantization leaves out.

var (
	// quantization matches the last quantization in the result of asWords.
	quantization = regexp.MustCompile(`^.*[-_]([IT]?Q\d(?:_[A-Z0-9]+)*|BF16|FP?16|FP?32|(?:MX|NV)FP4(?:_MOE)?)-`)
	// ggufHelper matches what llama.cpp loads beside a model of any quantization (its common/download.cpp).
	ggufHelper = regexp.MustCompile(`(?i:mmproj)|^(mtp|eagle3|dflash|dspark)-`)
	imatrix    = regexp.MustCompile(`^imatrix|imatrix\.gguf$`)
	// cutPart ends the name of a part of a GGUF file, which the user has to join to the others.
	cutPart = regexp.MustCompile(`(?i)(\.gguf)(\.part\d+of\d+|-split-[a-z]+)$`)
	// inSeries matches what the names of shards and parts differ in, as one of its groups.
	inSeries = regexp.MustCompile(`(?i)-(\d+)-of-\d+|\.gguf\.part(\d+)of\d+$|\.gguf-split-([a-z]+)$`)
)

func isGGUF(file string) bool { return weights.IsGGUF(file) || cutPart.MatchString(file) }

// seriesName returns the same for all shards or parts of a file, such as a-?????-of-00003.gguf.
func seriesName(file string) string {
	dir, name := path.Split(file)
	groups := inSeries.FindStringSubmatchIndex(name)
	for i := 2; i < len(groups); i += 2 {
		if from, to := groups[i], groups[i+1]; from >= 0 {
			return dir + name[:from] + strings.Repeat("?", to-from) + name[to:]
		}
	}
	return file
}

func seriesOf(files []string) (series []string) {
	for _, file := range files {
		series = append(series, seriesName(file))
	}
	slices.Sort(series)
	return slices.Compact(series)
}

// asWords returns "-A-Q4_0-GGUF-" for "a.q4_0.gguf".
func asWords(text string) string {
	return "-" + strings.ReplaceAll(strings.ReplaceAll(strings.ToUpper(text), ".", "-"), "/", "-") + "-"
}

// quantizationOf returns the quantization in the path of a GGUF model, such as UD-Q4_K_XL, or "".
func quantizationOf(file string) string {
	switch m := quantization.FindStringSubmatch(asWords(file)); {
	case m == nil:
		return ""
	case strings.HasSuffix(m[0], "-UD-"+m[1]+"-"):
		return "UD-" + m[1]
	default:
		return m[1]
	}
}

func quantizations(models []model.File) []string {
	found := map[string]bool{}
	for _, f := range models {
		found[quantizationOf(f.Path)] = true
	}
	delete(found, "")
	return slices.Sorted(maps.Keys(found))
}

// matchQuantization returns the test for the wanted models. If none has exactly that quantization,
// whole words of the path count: Q4_K_XL then chooses UD-Q4_K_XL, as in llama.cpp and vLLM.
func matchQuantization(models []model.File, want string) (isWanted func(file string) bool, err error) {
	all := quantizations(models)
	isWanted = func(file string) bool { return strings.Contains(asWords(file), asWords(want)) }
	if slices.Contains(all, strings.ToUpper(want)) {
		isWanted = func(file string) bool { return strings.EqualFold(quantizationOf(file), want) }
	}
	if !slices.ContainsFunc(models, func(f model.File) bool { return isWanted(f.Path) }) {
		return nil, fmt.Errorf("no GGUF file has the quantization %.64q: the chosen files have %s",
			want, cmp.Or(Names(all), "none, so remove it"))
	}
	return isWanted, nil
}

// ggufModels returns the GGUF files among which a quantization chooses. Those are the helpers only
// if a source has nothing else, such as the repository of a draft model.
func ggufModels(files []model.File) []model.File {
	all := slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return !isGGUF(f.Path) })
	sizes := sizesOfSeries(all)
	small := slices.Max(append(slices.Collect(maps.Values(sizes)), 0)) / sizeFactor
	models := slices.DeleteFunc(slices.Clone(all), func(f model.File) bool {
		name := path.Base(f.Path)
		isStatistics := imatrix.MatchString(name) && sizes[seriesName(f.Path)] <= small
		return isStatistics || ggufHelper.MatchString(name)
	})
	if len(models) == 0 {
		return all
	}
	return models
}

func sizesOfSeries(files []model.File) map[string]int64 {
	sizes := map[string]int64{}
	for _, f := range files {
		sizes[seriesName(f.Path)] += f.Size
	}
	return sizes
}

// chooseGGUF leaves out the other quantizations of the wanted models. A file with another name may
// be an encoder, a codec or a draft model that exists in no other precision, so it stays.
func (c *Choice) chooseGGUF(files []model.File, want string) ([]model.File, error) {
	if want == "" {
		return files, nil
	}
	models := ggufModels(files)
	isWanted, err := matchQuantization(models, want)
	if err != nil {
		return nil, err
	}
	sizes, wanted, stays := sizesOfSeries(models), wantedModels{}, map[string]bool{}
	for _, f := range models {
		series := seriesName(f.Path)
		if isWanted(f.Path) {
			wanted.add(f.Path, want, sizes[series])
		}
		stays[series] = stays[series] || isWanted(f.Path) || c.isNamedInFull(f.Path)
	}
	isCopy := map[string]bool{}
	for _, f := range models {
		series := seriesName(f.Path)
		isCopy[f.Path] = !stays[series] && wanted.hasCopy(f.Path, sizes[series])
	}
	return slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return isCopy[f.Path] }), nil
}
