package choice

import (
	"path"
	"regexp"
	"slices"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/weights"
)

// Lost images are packed again by this file, so its results must not change.

var helperByRules2 = regexp.MustCompile(`(?i:mmproj)|^imatrix|imatrix\.gguf$|^(mtp|eagle3|dflash|dspark)-`)

// chooseGGUFByRules2 leaves out every GGUF model of another quantization, whatever its name is.
func chooseGGUFByRules2(files []model.File, want string) ([]model.File, error) {
	if want == "" {
		return files, nil
	}
	isModel := func(f model.File) bool {
		return weights.IsGGUF(f.Path) && !helperByRules2.MatchString(path.Base(f.Path))
	}
	models := slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return !isModel(f) })
	isWanted, err := matchQuantization(models, want)
	if err != nil {
		return nil, err
	}
	wanted := slices.DeleteFunc(models, func(f model.File) bool { return !isWanted(f.Path) })
	sets, small := groupSets(files), bytesOf(wanted)/sizeFactor
	return slices.DeleteFunc(slices.Clone(files), func(f model.File) bool {
		if !isModel(f) || isWanted(f.Path) {
			return false
		}
		return quantizationOf(f.Path) != "" || sets[setName(f.Path)].bytes > small
	}), nil
}
