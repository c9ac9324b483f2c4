package publish

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/model"
)

// IncompleteError means that parts of a model are missing. Nothing was sent.
type IncompleteError struct {
	// Problems has a sentence for each problem.
	Problems []string
}

// Error implements error.
func (e *IncompleteError) Error() string {
	const most = 10
	list := e.Problems[:min(len(e.Problems), most)]
	text := "the model is incomplete:\n  " + strings.Join(list, "\n  ")
	if more := len(e.Problems) - len(list); more > 0 {
		text += fmt.Sprintf("\n  ... and %d more", more)
	}
	return text
}

// checkComplete looks for missing shards, git-lfs pointers and unfinished downloads. It reads only small files. The
// error is an *IncompleteError or an error from the source.
func checkComplete(ctx context.Context, source Source, files []model.File) error {
	there := make(map[string]bool, len(files))
	for _, f := range files {
		there[f.Path] = true
	}
	var problems []string
	missing := missingShards(there) // the missing file -> a file that shows that it should exist
	for _, f := range files {
		if unfinished(f.Path) {
			problems = append(problems, fmt.Sprintf("%s is an unfinished download: finish it, or delete the file", f.Path))
		}
		if f.Size >= minPointer && f.Size <= maxPointer {
			text, err := readSmall(ctx, source, f)
			if err != nil {
				return err
			}
			if strings.HasPrefix(text, pointerVersion) {
				problems = append(problems, fmt.Sprintf("%s is a git-lfs pointer, not the file: run `git lfs pull`", f.Path))
			}
		}
		if strings.HasSuffix(f.Path, ".index.json") && f.Size <= maxIndex {
			text, err := readSmall(ctx, source, f)
			if err != nil {
				return err
			}
			for _, other := range missingFromIndex(f.Path, text, there) {
				missing[other] = f.Path
			}
		}
	}
	for file, by := range missing {
		problems = append(problems, fmt.Sprintf("%s is missing: %s belongs to it", file, by))
	}
	if downloads, ok := source.(interface{ Unfinished() ([]string, error) }); ok {
		left, err := downloads.Unfinished()
		if err != nil {
			return err
		}
		for _, file := range left {
			problems = append(problems, fmt.Sprintf("%s is an unfinished download: finish it, or delete the file", file))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return &IncompleteError{problems}
}

// The prefix of a git-lfs pointer, and the range of its size in bytes (git-lfs, docs/spec.md). A pointer contains a
// version, a sha256 and a size.
const (
	pointerVersion = "version https://git-lfs.github.com/spec/"
	minPointer     = 120
	maxPointer     = 200
	// maxIndex is the largest index of shards that is read, in bytes. The index of a model with a
	// trillion parameters has 10 MB.
	maxIndex = 64 << 20
)

func readSmall(ctx context.Context, source Source, f model.File) (string, error) {
	r, err := source.Open(ctx, f.Path, 0)
	if err != nil {
		return "", err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, f.Size))
	if err != nil {
		return "", fmt.Errorf("read %q: %w", f.Path, err)
	}
	return string(text), nil
}

// unfinished reports whether a file has a name that browsers, curl, aria2 or the clients of model
// hubs give to unfinished downloads.
func unfinished(file string) bool {
	switch path.Ext(file) {
	case ".incomplete", ".part", ".partial", ".crdownload", ".aria2":
		return true
	}
	return false
}

// shardName matches the numbered files of a set of weights, for example
// model-00001-of-00004.safetensors.
var shardName = regexp.MustCompile(`^(.*-)(\d{5})(-of-\d{5}\.[^/]*)$`)

// maxShards is the highest number of files in a set. Names that claim more do not count as shards.
const maxShards = 10_000

// missingShards returns the files that are missing in numbered sets. For each one it returns an
// existing file of the same set.
func missingShards(there map[string]bool) map[string]string {
	missing := map[string]string{}
	seen := map[string]bool{} // sets that were checked
	for file := range there {
		m := shardName.FindStringSubmatch(file)
		if m == nil || seen[m[1]+m[3]] {
			continue
		}
		seen[m[1]+m[3]] = true
		n, err := strconv.Atoi(m[3][len("-of-"):][:5])
		if err != nil || n > maxShards {
			continue
		}
		name := func(i int) string { return fmt.Sprintf("%s%05d%s", m[1], i, m[3]) }
		first := 1
		if there[name(0)] { // some sets count from 0
			first = 0
		}
		for i := first; i < first+n; i++ {
			if !there[name(i)] {
				missing[name(i)] = file
			}
		}
	}
	return missing
}

// missingFromIndex returns the missing files that are named in the weight_map of an index, as
// Hugging Face's libraries write it. If all of them are missing, it returns none: many models have
// two sets of weights, and the user has left one out.
func missingFromIndex(file, text string, there map[string]bool) []string {
	var index struct {
		WeightMap map[string]string `json:"weight_map"`
	}
	if err := json.Unmarshal([]byte(text), &index); err != nil {
		return nil // not such an index
	}
	var missing []string
	found := false
	seen := map[string]bool{}
	for _, name := range index.WeightMap {
		if seen[name] {
			continue
		}
		seen[name] = true
		if at := path.Join(path.Dir(file), name); there[at] {
			found = true
		} else {
			missing = append(missing, at)
		}
	}
	if !found {
		return nil
	}
	return missing
}

// Check looks for signs that parts of a model are missing. files are those that source has listed.
// The error is an *IncompleteError or an error of the source. Warnings are returned in both cases.
func Check(ctx context.Context, source Source, files []model.File) (warnings []string, err error) {
	return nil, checkComplete(ctx, source, files)
}
