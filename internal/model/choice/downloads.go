package choice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/stream"
)

// This file finds what a failed `hf download` has left out. Today's huggingface_hub deletes
// its temporary files after a failure. What stays is a list of all files of the commit, and a lock for
// each file that it has begun (_tree_cache.py, _local_folder.py). The list does not say which files
// the user wanted. So a file that was never begun is a reason to refuse only if it has weights that no others replace.

const (
	// HuggingFaceNotes is where the client keeps its notes in the folder of a download.
	HuggingFaceNotes = ".cache/huggingface"
	// maxListBytes has room for 100,000 files. maxLists limits the commits of one folder.
	maxListBytes, maxLists = 32 << 20, 16
	// maxReceipts limits the requests to a bucket.
	maxReceipts = 256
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

// gapsOf compares the listing with one download. A folder keeps the lists of earlier commits, so it
// goes by that of the last download, or else by the one that fits best.
func (v *inventory) gapsOf(ctx context.Context, d Download) Gaps {
	locked, finished := d.filesWith(".lock"), d.filesWith(".metadata")
	lists := slices.DeleteFunc(slices.Clone(d.Notes), func(note string) bool {
		return path.Dir(note) != "trees" || path.Ext(note) != ".json"
	})
	if len(lists) > 1 {
		if last := listOf(d.lastCommit(ctx, finished)); slices.Contains(lists, last) {
			lists = []string{last}
		}
	}
	var candidates []Gaps
	var unread []string
	for _, note := range lists[:min(len(lists), maxLists)] {
		hashes, err := readList(ctx, d, note)
		if err != nil {
			unread = append(unread, fmt.Sprintf("a download is not compared with its list %s: %v", note, err))
			continue
		}
		candidates = append(candidates, v.judge(ctx, d, maps.Keys(hashes), func(file string) bool {
			if locked[file] && finished[file] { // an update deletes the outdated file first, and keeps its receipt
				r := d.readReceipt(ctx, file)
				return r.hash != "" && r.hash != hashes[file] && listOf(r.commit) != note
			}
			return locked[file] || d.UnfinishedBlobs[hashes[file]]
		}))
	}
	if len(candidates) == 0 { // the client writes no list for a single file
		maps.DeleteFunc(locked, func(file string, _ bool) bool { return finished[file] })
		found := v.judge(ctx, d, maps.Keys(locked), func(string) bool { return true })
		found.Warnings = append(found.Warnings, unread...)
		return found
	}
	return slices.MinFunc(candidates, func(a, b Gaps) int {
		return cmp.Or(len(a.Problems)-len(b.Problems), len(a.Warnings)-len(b.Warnings))
	})
}

func listOf(commit string) string { return "trees/" + commit + ".json" }

// filesWith returns the files for which the client has a note with this ending.
func (d Download) filesWith(ending string) map[string]bool {
	files := map[string]bool{}
	for _, note := range d.Notes {
		name, isOfFile := strings.CutPrefix(note, "download/")
		if file, ok := strings.CutSuffix(name, ending); ok && isOfFile {
			files[file] = true
		}
	}
	return files
}

// receipt is the note FILE.metadata, which the client writes when it has finished a file.
type receipt struct {
	commit, hash string
	time         float64
}

// readReceipt returns as much of a receipt as it can read.
func (d Download) readReceipt(ctx context.Context, file string) (r receipt) {
	const maxBytes = 256
	if note, err := d.Open(ctx, "download/"+file+".metadata"); err == nil {
		defer note.Close()
		_, _ = fmt.Fscan(io.LimitReader(note, maxBytes), &r.commit, &r.hash, &r.time)
	}
	return r
}

// lastCommit returns the commit of the file that the client has finished last, or "".
func (d Download) lastCommit(ctx context.Context, finished map[string]bool) string {
	var last receipt
	for _, file := range slices.Sorted(maps.Keys(finished))[:min(len(finished), maxReceipts)] {
		if r := d.readReceipt(ctx, file); r.time > last.time {
			last = r
		}
	}
	return last.commit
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
	if err := stream.UnmarshalJSON(text, &list, maxItems); err != nil || list.Version != 1 {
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

// judge looks for the files of a repository. isBegun says of a missing one whether its download has failed.
func (v *inventory) judge(ctx context.Context, d Download, names iter.Seq[string], isBegun func(name string) bool) Gaps {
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
	for _, name := range slices.Sorted(names) {
		file, isInside := within(d.Part, name)
		if file = path.Join(d.Dir, file); !isInside || present[file] || v.OfTool(file) || !v.globs.Match(file) {
			continue
		}
		isOnlyWeights := countsAsWeights(file, 0) && !withWeights[path.Dir(file)]
		isPart := isOnlyWeights && mainFormat.MatchString(file) && !copyFolder.MatchString(name)
		// In the top folder, or below weights, a config.json may serve another format.
		isComponent := path.Dir(file) != d.Dir && !withWeights[d.Dir]
		lacksOnlyWeights := isPart && isComponent && present[path.Join(path.Dir(file), "config.json")]
		switch begun := isBegun(name); {
		case isOnlyWeights && !hasWeights, isPart && begun, lacksOnlyWeights:
			lost = append(lost, file)
		case begun:
			unfinished = append(unfinished, file)
		case isPart:
			absent = append(absent, file)
		}
	}
	return Gaps{
		Problems: slices.Concat(
			describeGap("the download from Hugging Face lacks its weights", lost),
			describeGap("the download from Hugging Face has begun files that are missing", v.withoutUnwanted(ctx, unfinished)),
		),
		Warnings: describeGap("the repository on Hugging Face has weights for folders that have none here", absent),
	}
}

// withoutUnwanted removes the missing files that the options Quantization and OneCopy would leave out.
// Their sizes are not known, so only their names count.
func (v *inventory) withoutUnwanted(ctx context.Context, missing []string) []string {
	if len(missing) == 0 {
		return nil
	}
	var largest int64
	for _, f := range v.Files {
		largest = max(largest, f.Size)
	}
	files := slices.Clone(v.matched)
	for _, file := range missing {
		files = append(files, model.File{Path: file, Size: largest})
	}
	var whole Outcome
	_, _ = v.Narrow(ctx, Listed{Files: files, Open: v.Open}, &whole) // after an error, nothing is left out
	return slices.DeleteFunc(missing, func(file string) bool {
		_, found := slices.BinarySearch(whole.LeftOut(), file)
		return found
	})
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
