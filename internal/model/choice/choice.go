// Package choice decides which files of a source belong to the model. Folders, buckets and model
// hubs all ask it, so the same files and patterns give the same model from each of them.
// It also says what a program will miss in that model, and what it will not read.
package choice

import (
	"fmt"
	"log/slog"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Folders in which the clients of model hubs keep running downloads (huggingface_hub,
// _local_folder.py; modelscope, TEMPORARY_FOLDER_NAME).
const (
	HuggingFaceTemp = HuggingFaceNotes + "/download"
	ModelScopeTemp  = "._____temp"
)

// maxNamed is the most files or folders that one message names.
const maxNamed = 10

// inSnapshot matches a path up to the end of a snapshot's folder. Its name is a commit, or the
// default branch of ModelScope.
var inSnapshot = regexp.MustCompile(`^(.*/)?snapshots/([0-9a-f]{40}|[0-9a-f]{64}|master)/`)

// Choice is one listing of a source. All paths are relative to the model, with slashes.
type Choice struct {
	globs     source.Globs
	keepTools bool
	unused    source.Globs      // the patterns that have not matched yet
	hasFiles  map[string]bool   // by folder
	downloads map[string]string // the final path of each unfinished file, or "" if it proves nothing
	tools     []string
	dropped   []string // companions of weights that the patterns leave out
	snapshot  string   // the first snapshot of a client's cache that lies inside the model
	unsigned  bool     // the include patterns leave out model.sig
	// withWeights are the folders that have weights, even if the patterns leave these out.
	withWeights map[string]bool
	listing
}

// ForFolder begins the listing of a folder.
func ForFolder(globs source.Globs) *Choice {
	return &Choice{
		globs: globs, hasFiles: map[string]bool{}, downloads: map[string]string{}, withWeights: map[string]bool{},
		unused: source.Globs{Include: slices.Clone(globs.Include), Exclude: slices.Clone(globs.Exclude)},
	}
}

// ForRemote begins the listing of a bucket or a model hub. By Rules1, these keep the files of tools.
func ForRemote(globs source.Globs) *Choice {
	c := ForFolder(globs)
	c.keepTools = globs.Rules == model.Rules1
	return c
}

// ForImage begins the listing of another tool's image, for which there are no patterns.
func ForImage(rules model.Rules) *Choice { return ForRemote(source.Globs{Rules: rules}) }

// OfTool reports whether a tool keeps the file or folder for itself.
func (c *Choice) OfTool(name string) bool { return c.toolPrefix(name) != "" }

// toolPrefix is model.Rules.ToolPrefix for this source.
func (c *Choice) toolPrefix(name string) string {
	if c.keepTools {
		return ""
	}
	return c.globs.Rules.ToolPrefix(name)
}

// AddFile records a file of the source, and reports whether it belongs to the model.
func (c *Choice) AddFile(file string) bool {
	c.unused.Exclude = withoutMatches(c.unused.Exclude, func(one []string) bool {
		return !source.Globs{Exclude: one, Rules: c.globs.Rules}.Match(file)
	})
	if c.addTool(file) {
		c.addDownload(file)
		return false
	}
	c.unused.Include = withoutMatches(c.unused.Include, func(one []string) bool {
		return source.Globs{Include: one, Rules: c.globs.Rules}.Match(file)
	})
	for dir := path.Dir(file); !c.hasFiles[dir]; dir = path.Dir(dir) {
		c.hasFiles[dir] = true
	}
	if countsAsWeights(file, 0) {
		c.withWeights[path.Dir(file)] = true
	}
	if c.globs.Match(file) {
		c.chosen++
		if c.snapshot == "" && strings.Contains(file, "snapshots/") {
			c.snapshot = inSnapshot.FindString(file)
		}
		return true
	}
	c.unsigned = c.unsigned || file == modelsig.Name && !c.excludes(file)
	if len(c.dropped) < maxAdvised && companion.MatchString(path.Base(file)) {
		c.dropped = append(c.dropped, file)
	}
	// "*.gguf" does not choose a.gguf.part, but the user expects a.gguf.
	if final, ok := weights.Unfinished(file); ok && c.globs.Match(final) && !c.excludes(file) {
		if path.Ext(file) == ".aria2" {
			final = "" // aria2 writes to the final name from the start
		}
		c.downloads[file] = final
	}
	return false
}

// AddFolder records a folder of the source, and reports whether files in it can belong to the model.
func (c *Choice) AddFolder(dir string) bool {
	tool := c.addTool(dir)
	c.unused.Exclude = withoutMatches(c.unused.Exclude, func(one []string) bool {
		g := source.Globs{Exclude: one, Rules: c.globs.Rules}
		return g.ExcludesFolder(dir) || tool && strings.Contains(one[0], path.Base(dir)+"/")
	})
	if tool || c.globs.ExcludesFolder(dir) {
		return false
	}
	c.expectFiles(dir)
	return true
}

// IsFolder reports whether a file in name was recorded, or name itself as a folder.
func (c *Choice) IsFolder(name string) bool {
	_, known := c.hasFiles[name]
	return known
}

func (c *Choice) expectFiles(dir string) {
	if _, known := c.hasFiles[dir]; !known && dir != "." && !c.globs.ExcludesFolder(dir) {
		c.hasFiles[dir] = false
	}
}

func withoutMatches(patterns []string, matches func(one []string) bool) []string {
	return slices.DeleteFunc(patterns, func(pattern string) bool { return matches([]string{pattern}) })
}

func (c *Choice) excludes(file string) bool {
	return !source.Globs{Exclude: c.globs.Exclude, Rules: c.globs.Rules}.Match(file)
}

// addTool records name if it belongs to a tool, and reports whether it does.
func (c *Choice) addTool(name string) bool {
	prefix := c.toolPrefix(name)
	if prefix == "" {
		return false
	}
	c.expectFiles(path.Dir(prefix))
	if len(c.tools) < maxNamed && !slices.Contains(c.tools, prefix) {
		c.tools = append(c.tools, prefix)
	}
	return true
}

// addDownload records a file of a tool if it is the running download of a file of the model.
func (c *Choice) addDownload(file string) {
	if dir, name, ok := strings.Cut(file, ModelScopeTemp+"/"); ok {
		if final := dir + name; !c.OfTool(final) && c.globs.Match(final) {
			c.downloads[file] = final
		}
	}
	// Of Hugging Face's downloads only the folder is known, because their names are hashes.
	dir, name, ok := strings.Cut(file, HuggingFaceTemp+"/")
	if ok && path.Ext(name) == ".incomplete" && !c.globs.ExcludesFolder(path.Dir(dir+name)) {
		c.downloads[file] = ""
	}
}

// Unfinished returns the files that were left out, but show that a download has not ended. It
// ignores the remains of a download whose result is a file of the model.
func Unfinished[File any](c *Choice, chosen map[string]File) []string {
	var files []string
	for file, final := range c.downloads {
		if _, done := chosen[final]; !done {
			files = append(files, file)
		}
	}
	slices.Sort(files)
	return files
}

// LogTools logs the first files and folders of tools that were left out.
func (c *Choice) LogTools(log *slog.Logger) {
	if len(c.tools) > 0 {
		log.Info("files that tools keep for themselves are left out", "names", strings.Join(c.tools, ", "))
	}
}

// Warnings says where the image will differ from what the user may expect.
func (c *Choice) Warnings() []string {
	var empty []string
	for dir, hasFiles := range c.hasFiles {
		if !hasFiles {
			empty = append(empty, dir)
		}
	}
	slices.Sort(empty)
	const hint = " (check the spelling, and upper and lower case)"
	warnings := slices.Concat(
		Warning("no file matches the include pattern %s"+hint, c.unused.Include),
		Warning("no file matches the exclude pattern %s"+hint, c.unused.Exclude),
		Warning("empty folders are left out: %s (to keep one, put a file such as .keep into it)", empty),
	)
	if c.unsigned {
		warnings = append(warnings, modelsig.LeftOut)
	}
	if c.snapshot != "" {
		hub := clientcache.HuggingFace
		if path.Base(c.snapshot) == "master" {
			hub = clientcache.ModelScope
		}
		warnings = append(warnings, fmt.Sprintf("the source contains a cache of %s's client, "+
			"which is packed as it is: for only the model, name its folder %.200q", hub, c.snapshot))
	}
	return warnings
}

// Hint returns the end of an error that no file was chosen. It names the patterns without a match.
func (c *Choice) Hint() string {
	return strings.Join(Warning(" (no file matches %s)", c.unused.Include), "")
}

// Warning returns one warning with the first names in place of %s, or none if there are no names.
func Warning(format string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	var quoted []string
	for _, name := range names[:min(len(names), maxNamed)] {
		quoted = append(quoted, fmt.Sprintf("%.200q", name))
	}
	list := strings.Join(quoted, ", ")
	if more := len(names) - maxNamed; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return []string{fmt.Sprintf(format, list)}
}
