package modelsig

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
)

// LeftOut warns of a model that is packed without its signature.
const LeftOut = Name + " is left out, so it cannot prove the image: pack the folder with it " +
	"and all files that it lists, or sign the image"

// mayBeUnlisted are files that signing tools leave out, and that no engine loads.
var mayBeUnlisted = []string{Name, ".gitattributes", ".gitignore"}

// Compare compares the list with a model's files, whose sizes are given by path. The error is one
// line of less than 300 bytes.
func (f Files) Compare(sizes map[string]int64) error {
	var unlisted, missing []string
	for path := range sizes {
		if f[path] == nil && !slices.Contains(mayBeUnlisted, path) {
			unlisted = append(unlisted, path)
		}
	}
	inShards := false
	for _, path := range slices.Sorted(maps.Keys(f)) {
		size, exists := sizes[path]
		end := f[path][len(f[path])-1].End
		inShards = end != 0
		if !exists {
			missing = append(missing, path)
		} else if inShards && end != size {
			return Changed(path)
		}
	}
	switch {
	case len(unlisted) > 0:
		first, sign := slices.Min(unlisted), "sign it too"
		if inShards && sizes[first] == 0 {
			sign = "sign whole files, because shards omit empty ones"
		} else if strings.HasPrefix(first, ".github/") {
			sign += " (--no-ignore-git-paths)"
		}
		return fmt.Errorf("%s does not list the file %s%s: remove it, leave it out of the image (--exclude), or %s",
			Name, Quote(first, 120), andMore(unlisted), sign)
	case len(missing) > 0:
		advice := "add it (no pattern may leave it out), or sign the folder without it"
		if tool := model.CurrentRules.ToolPrefix(missing[0]); tool != "" {
			advice = "Shoal never packs " + Quote(tool, 50) + ", so remove that and sign the folder again"
		}
		return fmt.Errorf("%s lists the file %s, which is missing%s: %s",
			Name, Quote(missing[0], 120), andMore(missing), advice)
	}
	return nil
}

func andMore(paths []string) string {
	if len(paths) == 1 {
		return ""
	}
	return fmt.Sprintf(" (and %d more)", len(paths)-1)
}

// Changed returns the error for a file that differs from its entry.
func Changed(path string) error {
	return fmt.Errorf("the file %s has other content than %s has signed: get the original file again",
		Quote(path, 200), Name)
}

// Quote returns a stranger's text in quotes, without control characters, in at most limit bytes.
func Quote(text string, limit int) string {
	const cut = `..."`
	quoted := strconv.Quote(text[:min(len(text), limit)])
	if len(quoted) <= limit {
		return quoted
	}
	return strings.ToValidUTF8(quoted[:limit-len(cut)], "") + cut
}
