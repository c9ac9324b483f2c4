package source

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/shoal-project/shoal/internal/model"
)

// Globs choose files by their paths in the model:
//
//	*.safetensors    without a slash: the file's name, in any folder
//	original/**      with a slash: the whole path; ** stands for any number of folders
//	Q4_K_M           a folder that matches stands for everything in it
//	original/        with a slash at the end: only folders
//
// In Include, patterns that end with the name "*" or "*.EXTENSION" match only files. By model.Rules1,
// all of Include matches only files, and a pattern such as "a/" or "./a" matches nothing.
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
	// OneCopy leaves out second copies of the weights, among the files that the patterns choose.
	OneCopy bool
	// Quantization, such as Q4_K_M, leaves out the same GGUF models in all others. It may be "".
	Quantization string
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
	return g.Rules.Check()
}

// Match reports whether the patterns choose the file. Check must have accepted the patterns.
func (g Globs) Match(file string) bool {
	included := func(pattern string) bool { return g.includes(pattern, file) }
	excluded := func(pattern string) bool { return g.matchFileOrFolder(pattern, file) }
	return (len(g.Include) == 0 || slices.ContainsFunc(g.Include, included)) && !slices.ContainsFunc(g.Exclude, excluded)
}

// ExcludesFolder reports whether Exclude leaves out a folder with everything in it.
func (g Globs) ExcludesFolder(dir string) bool {
	return slices.ContainsFunc(g.Exclude, func(pattern string) bool { return g.matchFolder(pattern, dir) })
}

// Unused returns the patterns that match none of the files.
func (g Globs) Unused(files []string) []string {
	unused := func(patterns []string, match func(pattern, file string) bool) []string {
		return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
			return slices.ContainsFunc(files, func(file string) bool { return match(pattern, file) })
		})
	}
	return append(unused(g.Include, g.includes), unused(g.Exclude, g.matchFileOrFolder)...)
}

func (g Globs) includes(pattern, file string) bool {
	// "/*" has to keep meaning the files at the top, without the folders.
	_, last := path.Split(pattern)
	if g.Rules == model.Rules1 || last == "*" || strings.HasPrefix(last, "*.") {
		return g.matchPath(pattern, file)
	}
	return g.matchFileOrFolder(pattern, file)
}

func (g Globs) matchPath(pattern, file string) bool {
	if g.Rules != model.Rules1 && strings.HasPrefix(pattern, "./") {
		pattern = pattern[1:]
	}
	if strings.Contains(pattern, "/") {
		return doublestar.MatchUnvalidated(strings.TrimPrefix(pattern, "/"), file)
	}
	return doublestar.MatchUnvalidated(pattern, path.Base(file))
}

// matchFileOrFolder reports whether pattern matches the file or a folder that contains it.
func (g Globs) matchFileOrFolder(pattern, file string) bool {
	return g.matchPath(pattern, file) || g.matchFolder(pattern, path.Dir(file))
}

// matchFolder reports whether pattern matches dir or a folder that contains it.
func (g Globs) matchFolder(pattern, dir string) bool {
	if g.Rules != model.Rules1 {
		pattern = strings.TrimSuffix(pattern, "/")
	}
	for ; dir != "." && dir != "/"; dir = path.Dir(dir) {
		if g.matchPath(pattern, dir) {
			return true
		}
	}
	return false
}
