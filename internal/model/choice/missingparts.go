package choice

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
)

// This file finds the parts that a model lists but lacks. A program can give diffusers any part itself
// (from_pretrained in diffusers/pipelines/pipeline_utils.py), so publishers leave out shared encoders, or a transformer
// that is loaded from a GGUF file. That gives a warning. Only what looks like an interrupted copy is refused.

const (
	// maxPartLists limits the requests for a source with many models.
	maxPartLists = 16
	// minUnknownWeights is the size from which a file in an unknown format counts as the weights of a part, in bytes.
	minUnknownWeights = 1 << 20
	// partConfig is the file from which diffusers and transformers build a model.
	partConfig = "config.json"
)

// libraryConfig matches the settings of schedulers, tokenizers and processors.
var libraryConfig = regexp.MustCompile(`^\w+_config\.json$`)

// findMissingParts compares the lists of parts with the files. isUnverifiedCopy means that the files were copied, and
// that nothing else says which ones the original has.
func (v *inventory) findMissingParts(ctx context.Context, isUnverifiedCopy bool) (gaps Gaps, err error) {
	for _, list := range v.partLists() {
		text, err := v.read(ctx, list)
		if err != nil {
			return Gaps{}, fmt.Errorf("read %q: %w", list, err)
		}
		if v.sizes[list] == 0 {
			gaps.Warnings = append(gaps.Warnings, Names([]string{list})+" is empty: download it again")
		}
		if text == nil {
			continue
		}
		parts, err := parseParts(path.Base(list), text)
		if err != nil {
			gaps.Warnings = append(gaps.Warnings, fmt.Sprintf(
				"%s is not checked, because it is no valid list of parts: download it again, or save it as JSON in UTF-8", Names([]string{list})))
			continue
		}
		a := v.assemble(list, parts)
		for _, p := range a.parts {
			switch lack := a.lackOf(p); {
			case lack == "" || a.isLeftOutOnPurpose(p):
			case isUnverifiedCopy && a.isInterrupted(p):
				gaps.Problems = append(gaps.Problems, a.describe(p, lack))
			default:
				gaps.Warnings = append(gaps.Warnings, a.describe(p, lack))
			}
		}
	}
	return gaps, nil
}

// partLists returns the lists of parts, those at the top first.
func (v *inventory) partLists() (lists []string) {
	for _, f := range v.Files {
		dir, name := path.Split(f.Path)
		if name == pipelineList || name == moduleList || name == modularList && v.sizes[dir+pipelineList] == 0 {
			lists = append(lists, f.Path)
		}
	}
	slices.SortFunc(lists, func(a, b string) int {
		return cmp.Or(strings.Count(a, "/")-strings.Count(b, "/"), strings.Compare(a, b))
	})
	return lists[:min(len(lists), maxPartLists)]
}

// assembly is a list of parts, and the chosen files below its folder.
type assembly struct {
	*inventory
	list, dir string
	parts     []part // with folders that are relative to the model
	// filesOf and weightsOf have the paths of files by the folder of their part, and by "" if they belong to none.
	filesOf, weightsOf map[string][]string
}

func (v *inventory) assemble(list string, parts []part) *assembly {
	a := &assembly{inventory: v, list: list, dir: path.Dir(list), filesOf: map[string][]string{}, weightsOf: map[string][]string{}}
	isPart := map[string]bool{}
	for _, p := range parts {
		// Advice names the other repositories.
		if p.folder = path.Join(a.dir, p.folder); !v.isOtherRepository(p.repository) && !isPart[p.folder] {
			a.parts, isPart[p.folder] = append(a.parts, p), true
		}
	}
	for _, f := range v.Files {
		if _, isBelow := within(a.dir, f.Path); !isBelow {
			continue
		}
		owner := path.Dir(f.Path)
		for !isPart[owner] && owner != a.dir {
			owner = path.Dir(owner)
		}
		if !isPart[owner] {
			owner = ""
		}
		if a.filesOf[owner] = append(a.filesOf[owner], f.Path); mayBeWeights(f) {
			a.weightsOf[owner] = append(a.weightsOf[owner], f.Path)
		}
	}
	return a
}

// mayBeWeights is true for all variants and formats. Which one a program asks for is not known.
func mayBeWeights(f model.File) bool {
	name := path.Base(f.Path)
	isText := companion.MatchString(name) || path.Ext(name) == ".json"
	return isWeights(name) || path.Ext(name) == ".flashpack" || f.Size >= minUnknownWeights && !isText && !media.MatchString(name)
}

// media matches the examples that model cards show.
var media = regexp.MustCompile(`(?i)\.(png|jpe?g|webp|gif|mp4|webm|wav|mp3|pdf)$`)

// What a part can lack.
const (
	lacksFiles   = "files"
	lacksWeights = "weights"
)

// lackOf returns lacksFiles, lacksWeights, partConfig or "".
func (a *assembly) lackOf(p part) string {
	found := a.weightsOf[p.folder]
	switch {
	case len(a.filesOf[p.folder]) == 0 && !a.isAtTop(p):
		return lacksFiles
	case len(a.filesOf[p.folder]) == 0 || !p.needsWeights:
		return ""
	case len(found) == 0 && (p.isStandard || a.hasConfig(p.folder)):
		return lacksWeights
	}
	isPlain := func(file string) bool { return path.Dir(file) == p.folder && standard.sets.MatchString(setName(file)) }
	// Some modules of sentence-transformers have settings with other names, or none.
	if p.isStandard && path.Base(a.list) != moduleList && slices.ContainsFunc(found, isPlain) && !a.hasConfig(p.folder) {
		return partConfig
	}
	return ""
}

func (a *assembly) hasConfig(dir string) bool {
	_, ok := a.sizes[path.Join(dir, partConfig)]
	return ok
}

// isAtTop reports whether diffusers may find a part beside the list. It looks there if the part has no folder
// (load_sub_model in diffusers/pipelines/pipeline_loading_utils.py).
func (a *assembly) isAtTop(p part) bool {
	switch {
	case path.Base(a.list) != pipelineList:
		return false
	case p.needsWeights:
		return a.hasConfig(a.dir) && len(a.weightsOf[""]) > 0
	}
	return slices.ContainsFunc(a.filesOf[""], func(file string) bool {
		return path.Dir(file) == a.dir && libraryConfig.MatchString(path.Base(file))
	})
}

// isLeftOutOnPurpose reports whether the patterns single the part out, or ask for no weights at all. A pattern such
// as *.fp16.safetensors treats all parts alike, so it drops one without that variant by accident.
func (a *assembly) isLeftOutOnPurpose(p part) bool {
	namesPart := func(pattern string) bool { return slices.Contains(strings.Split(pattern, "/"), path.Base(p.folder)) }
	isUnwanted := func(file string) bool { return !a.globs.Match(path.Join(p.folder, path.Base(file))) }
	switch {
	case slices.ContainsFunc(a.globs.Exclude, namesPart) || isUnwanted(partConfig):
		return true
	case !p.needsWeights:
		return false
	case len(a.weightsOf) == 0:
		sourceHasSome := slices.ContainsFunc(a.parts, func(other part) bool { return a.withWeights[other.folder] })
		return sourceHasSome || isUnwanted("model.safetensors")
	}
	return slices.ContainsFunc(a.parts, func(other part) bool { return slices.ContainsFunc(a.weightsOf[other.folder], isUnwanted) })
}

// isInterrupted reports whether a copy of the source's own pipeline has stopped in this part: it has only its
// configuration, other parts have weights, and no file outside the parts can replace it.
func (a *assembly) isInterrupted(p part) bool {
	const optional = "safety_checker" // programs often pass None for it
	hasOnlyConfig := p.isStandard && a.hasConfig(p.folder) && len(a.weightsOf[p.folder]) == 0 && !a.withWeights[p.folder]
	return a.list == pipelineList && p.folder != optional && hasOnlyConfig && len(a.weightsOf) > 0 && len(a.weightsOf[""]) == 0
}

// describe returns a sentence of less than 300 bytes.
func (a *assembly) describe(p part, lack string) string {
	list, folder := asPattern(a.list), asPattern(p.folder)
	switch {
	case lack == lacksWeights && a.withWeights[p.folder]:
		return fmt.Sprintf("%.60s lists the part %.50s, whose weights are all left out: change the patterns, or exclude the part", list, folder)
	case lack == lacksFiles:
		return fmt.Sprintf("%.60s lists the part %.50s, which has no files: add them, unless the program gets that part elsewhere", list, folder)
	case p.folder == a.dir:
		return fmt.Sprintf("%.60s needs %s in its own folder, which has none: add what is missing", list, lack)
	}
	return fmt.Sprintf("%.60s lists the part %.50[2]s, which has no %s: add what is missing, or exclude %.50[2]s/ if the program gets that part elsewhere",
		list, folder, lack)
}
