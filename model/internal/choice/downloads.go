package choice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/stream/jsonlimit"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/internal/weights"
)

// This file finds what a failed `hf download` has left out. Today's huggingface_hub deletes
// its temporary files after a failure. What stays is a list of all files of the commit, and a lock for
// each file that it has begun (_tree_cache.py, _local_folder.py). Neither says which files the user
// wanted, so only missing weights that no other ones replace are a reason to refuse.

const (
	// HuggingFaceNotes is where the client keeps its notes in the folder of a download.
	HuggingFaceNotes = ".cache/huggingface"
	// maxListBytes has room for 100,000 files. maxLists limits the commits of one folder.
	maxListBytes, maxLists = 32 << 20, 16
)

// mainFormat matches the weights that transformers and diffusers load. Repositories offer other
// formats, such as ONNX and GGUF, for users to choose from.
var mainFormat = regexp.MustCompile(`\.safetensors$|pytorch_model[^/]*\.bin$`)

// Download is a folder that Hugging Face's client has filled.
type Download struct {
	// Dir is that folder's path in the model. If the model lies in the folder instead, Part is its path
	// there. The other one is ".".
	Dir, Part string
	// Notes are the client's files, as paths such as trees/COMMIT.json and download/FILE.lock.
	Notes []string
	Open  func(ctx context.Context, note string) (io.ReadCloser, error)
	// UnfinishedBlobs are those that the client has begun in its cache, and that the cache lacks.
	UnfinishedBlobs map[string]bool
}

// Gaps has a sentence for each sign that a download has failed.
type Gaps struct{ Problems, Warnings []string }

// Source is a publish.Source. Only one that embeds an Outcome can have gaps.
type Source interface {
	List(ctx context.Context) ([]model.File, error)
}

// FindGaps compares the last listing of a source with the notes of the downloads that have filled it.
func FindGaps(ctx context.Context, source Source) (all Gaps) {
	s, ok := source.(interface{ lastInventory() *inventory })
	if !ok || s.lastInventory() == nil || s.lastInventory().Downloads == nil {
		return Gaps{}
	}
	v := s.lastInventory()
	for _, d := range v.Downloads() {
		found := v.gapsOf(ctx, d)
		all.Problems, all.Warnings = append(all.Problems, found.Problems...), append(all.Warnings, found.Warnings...)
	}
	return all
}

func (o *Outcome) lastInventory() *inventory { return o.last.Load() }

// gapsOf goes by the list that fits best, because a folder keeps those of earlier commits.
func (v *inventory) gapsOf(ctx context.Context, d Download) Gaps {
	locked := lockedFiles(d.Notes)
	lists := slices.DeleteFunc(slices.Clone(d.Notes), func(note string) bool {
		return path.Dir(note) != "trees" || path.Ext(note) != ".json"
	})
	var candidates []Gaps
	var unread []string
	for _, note := range lists[:min(len(lists), maxLists)] {
		hashes, err := readList(ctx, d, note)
		if err != nil {
			unread = append(unread, fmt.Sprintf("a download is not compared with its list %s: %v", note, err))
			continue
		}
		begun := map[string]bool{}
		for file, hash := range hashes {
			begun[file] = locked[file] || d.UnfinishedBlobs[hash]
		}
		candidates = append(candidates, v.judge(d, begun))
	}
	if len(candidates) == 0 { // the client writes no list for a single file
		found := v.judge(d, locked)
		found.Warnings = append(found.Warnings, unread...)
		return found
	}
	return slices.MinFunc(candidates, func(a, b Gaps) int {
		return cmp.Or(len(a.Problems)-len(b.Problems), len(a.Warnings)-len(b.Warnings))
	})
}

// lockedFiles returns the files that the client has begun, and never finished.
func lockedFiles(notes []string) map[string]bool {
	locked, finished := map[string]bool{}, map[string]bool{}
	for _, note := range notes {
		name, isOfFile := strings.CutPrefix(note, "download/")
		if file, ok := strings.CutSuffix(name, ".lock"); ok && isOfFile {
			locked[file] = true
		} else if file, ok := strings.CutSuffix(name, ".metadata"); ok && isOfFile {
			finished[file] = true
		}
	}
	maps.DeleteFunc(locked, func(file string, _ bool) bool { return finished[file] })
	return locked
}

func readList(ctx context.Context, d Download, note string) (map[string]string, error) {
	r, err := d.Open(ctx, note)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxListBytes+1))
	if err != nil {
		return nil, err
	}
	return parseList(text)
}

// parseList returns the files of a commit, each with the name of its blob in a cache.
func parseList(text []byte) (map[string]string, error) {
	if len(text) > maxListBytes {
		return nil, fmt.Errorf("it has more than %d MiB", maxListBytes>>20)
	}
	var list struct {
		Version int `json:"format_version"`
		Files   map[string]struct {
			Blob   string `json:"blob_id"`
			SHA256 string `json:"lfs_sha256"`
		} `json:"files"`
	}
	if err := jsonlimit.Unmarshal(text, &list, maxItems); err != nil || list.Version != 1 {
		return nil, errors.New("its format is unknown")
	}
	hashes := map[string]string{}
	for file, entry := range list.Files {
		if model.CheckPath(file) == nil {
			hashes[file] = cmp.Or(entry.SHA256, entry.Blob)
		}
	}
	return hashes, nil
}

// judge looks for the files of a repository. begun says of each whether its download has not ended.
func (v *inventory) judge(d Download, begun map[string]bool) Gaps {
	present, withWeights := map[string]bool{}, maps.Clone(v.withWeights)
	for _, f := range v.matched {
		present[f.Path] = true
		if countsAsWeights(f.Path, f.Size) {
			withWeights[path.Dir(f.Path)] = true
		}
	}
	hasWeights := slices.ContainsFunc(slices.Collect(maps.Keys(withWeights)), func(dir string) bool {
		_, isInside := within(d.Dir, dir)
		return isInside
	})
	var lost, unfinished, absent []string
	for _, name := range slices.Sorted(maps.Keys(begun)) {
		file, isInside := within(d.Part, name)
		if file = path.Join(d.Dir, file); !isInside || present[file] || v.OfTool(file) || !v.globs.Match(file) {
			continue
		}
		isOnlyWeights := countsAsWeights(file, 0) && !withWeights[path.Dir(file)]
		isPart := isOnlyWeights && mainFormat.MatchString(file) && !copyFolder.MatchString(name)
		switch {
		case isOnlyWeights && !hasWeights, isPart && begun[name]:
			lost = append(lost, file)
		case begun[name]:
			unfinished = append(unfinished, file)
		case isPart:
			absent = append(absent, file)
		}
	}
	return Gaps{
		Problems: describeGap("the download from Hugging Face lacks its weights", lost),
		Warnings: slices.Concat(
			describeGap("the download from Hugging Face has begun files that are missing", unfinished),
			describeGap("the repository on Hugging Face has weights for folders that have none here", absent),
		),
	}
}

// describeGap returns one sentence, or none if there are no files.
func describeGap(what string, files []string) []string {
	const maxNames = 100 // bytes
	if len(files) == 0 {
		return nil
	}
	return []string{what + ": " + namesWithin(seriesOf(files), maxNames) + "; run the download again, or exclude them"}
}

// countsAsWeights is false for the projector of a GGUF model, which is of no use alone.
func countsAsWeights(file string, size int64) bool {
	return weights.Likely(file, size) && !strings.Contains(strings.ToLower(file), "mmproj")
}

// within returns the path of name in dir, if it is dir or lies in it.
func within(dir, name string) (string, bool) {
	switch dir {
	case ".":
		return name, true
	case name:
		return ".", true
	}
	return strings.CutPrefix(name, dir+"/")
}
