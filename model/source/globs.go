package source

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/shoal-project/shoal/model"
)

// Globs choose files by their paths in the model:
//
//	*.safetensors    without a slash: the file's name, in any folder
//	original/**      with a slash: the whole path; ** stands for any number of folders
//
// Names that begin with a dot are treated like all others.
type Globs struct {
	// Include chooses the files to take. If it is empty, all files are taken.
	Include []string
	// Exclude leaves files out, even if Include chooses them. A folder that matches is left out with
	// everything in it.
	Exclude []string
	// Rules are the packing rules by which the files are chosen.
	Rules model.Rules
}

// Check returns an error that names the first invalid pattern.
func (g Globs) Check() error {
	for _, patterns := range [][]string{g.Include, g.Exclude} {
		for _, pattern := range patterns {
			if pattern == "" || !doublestar.ValidatePattern(pattern) {
				return fmt.Errorf("pattern %q is not a glob: use names with *, ?, [a-z], {a,b} and **", pattern)
			}
		}
	}
	return nil
}

// Match reports whether the file is chosen. Check must have accepted the patterns.
func (g Globs) Match(file string) bool {
	included := func(pattern string) bool { return matchFile(pattern, file) }
	excluded := func(pattern string) bool { return matchFileOrFolder(pattern, file) }
	return (len(g.Include) == 0 || slices.ContainsFunc(g.Include, included)) && !slices.ContainsFunc(g.Exclude, excluded)
}

// Unused returns the patterns that match none of the files.
func (g Globs) Unused(files []string) []string {
	return slices.DeleteFunc(slices.Concat(g.Include, g.Exclude), func(pattern string) bool {
		return slices.ContainsFunc(files, func(file string) bool { return matchFileOrFolder(pattern, file) })
	})
}

func matchFile(pattern, file string) bool {
	if strings.Contains(pattern, "/") {
		return doublestar.MatchUnvalidated(strings.TrimPrefix(pattern, "/"), file)
	}
	return doublestar.MatchUnvalidated(pattern, path.Base(file))
}

// matchFileOrFolder reports whether pattern matches the file or a folder that contains it.
func matchFileOrFolder(pattern, file string) bool {
	for ; file != "." && file != "/"; file = path.Dir(file) {
		if matchFile(pattern, file) {
			return true
		}
	}
	return false
}
