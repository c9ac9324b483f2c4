package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/model/weights"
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

// ErrAmbiguous means that several models have the chosen quantization. Nothing was sent.
var ErrAmbiguous = errors.New("the quantization is ambiguous")

// IsRefusal reports whether err says that Check refuses a source.
func IsRefusal(err error) bool {
	_, hasLogins := errors.AsType[*LoginError](err)
	_, isIncomplete := errors.AsType[*IncompleteError](err)
	return hasLogins || isIncomplete || errors.Is(err, ErrAmbiguous)
}

const (
	// The prefix of a git-lfs pointer, and the range of its size in bytes (git-lfs/docs/spec.md). A
	// pointer contains a version, a sha256 and a size.
	pointerVersion = "version https://git-lfs.github.com/spec/"
	minPointer     = 120
	maxPointer     = 200
	// maxIndex is the largest index of shards that is read, in bytes. The index of a model with a
	// trillion parameters has 10 MB.
	maxIndex = 64 << 20
	// maxIndexes and maxIndexBytes limit all indexes of a model together.
	maxIndexes, maxIndexBytes = 1000, 256 << 20
	// parallelChecks hides the round trips to a remote source. Each needs at most 1 MiB.
	parallelChecks = 8
	// maxProblems bounds memory, and maxCheckWarnings what the user has to read.
	maxProblems      = 10_000
	maxCheckWarnings = 5
	// maxName is how much of a name a problem or a warning shows, in bytes.
	maxName = 300
)

// Check looks for signs that parts of a model are missing: gaps in shards, git-lfs pointers,
// unfinished or failed downloads, parts that a pipeline lists, what the source has dropped, and weights
// that are empty, text, or shorter than their header says. It reads only small files and headers.
// files are those that source has listed.
//
// It calls CheckLogins first. The error is a *LoginError, an *IncompleteError, ErrAmbiguous or an
// error of the source. Warnings are returned with it.
func Check(ctx context.Context, source Source, files []model.File) (warnings []string, err error) {
	if err := CheckLogins(ctx, source, files); err != nil {
		return nil, err
	}
	warnings, err = checkComplete(ctx, source, files)
	return append(modelSigWarnings(ctx, source, files), warnings...), err
}

func checkComplete(ctx context.Context, source Source, files []model.File) (warnings []string, err error) {
	if s, ok := source.(narrowedSource); ok && s.Ambiguity() != "" {
		return nil, fmt.Errorf("%w: %s", ErrAmbiguous, s.Ambiguity())
	}
	c := &checker{source: source, splits: map[int][]string{}}
	if err = c.checkNames(files); err == nil {
		err = c.checkListing(ctx)
	}
	if err == nil {
		err = c.checkShards(ctx, files)
	}
	if err == nil {
		err = c.checkContents(ctx, files)
	}
	if err == nil && len(c.problems) > 0 {
		slices.Sort(c.problems)
		err = &IncompleteError{c.problems}
	}
	if c.moreWarnings > 0 {
		c.warnings = append(c.warnings, fmt.Sprintf("there are warnings about %d more files", c.moreWarnings))
	}
	return c.warnings, err
}

// findings collects the results of Check from several goroutines.
type findings struct {
	mu                 sync.Mutex
	problems, warnings []string
	moreWarnings       int
}

// sentence is fmt.Sprintf for names from a model. They are cut, and cannot steer a terminal.
func sentence(format string, args []any) string {
	for i, arg := range args {
		if name, ok := arg.(string); ok && len(name) > maxName {
			args[i] = strings.ToValidUTF8(name[:maxName/2]+"..."+name[len(name)-maxName/2:], "")
		}
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) {
			return '?'
		}
		return r
	}, fmt.Sprintf(format, args...))
}

func (f *findings) refuse(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.problems) < maxProblems {
		f.problems = append(f.problems, sentence(format, args))
	}
}

// warn keeps the warnings that sort first, so that the same files always give the same status.
func (f *findings) warn(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.warnings = append(f.warnings, sentence(format, args))
	slices.Sort(f.warnings)
	if len(f.warnings) > maxCheckWarnings {
		f.warnings = f.warnings[:maxCheckWarnings]
		f.moreWarnings++
	}
}

// checker is one call of Check.
type checker struct {
	findings
	source Source
	splits map[int][]string // GGUF files, by the number of parts in their header
}

// checkListing reports what the source knows to be missing.
func (c *checker) checkListing(ctx context.Context) error {
	gaps, err := choice.FindGaps(ctx, c.source)
	if s, ok := c.source.(interface{ Dropped() []string }); ok {
		gaps.Problems = append(gaps.Problems, s.Dropped()...)
	}
	for _, text := range gaps.Problems {
		c.refuse("%s", text)
	}
	for _, text := range gaps.Warnings {
		c.warn("%s", text)
	}
	return err
}

func (c *checker) checkNames(files []model.File) (err error) {
	var unfinished []string
	if s, ok := c.source.(interface{ Unfinished() ([]string, error) }); ok {
		unfinished, err = s.Unfinished()
	}
	for _, f := range files {
		if _, ok := weights.Unfinished(f.Path); ok {
			unfinished = append(unfinished, f.Path)
		}
	}
	for _, file := range unfinished {
		c.refuse("%s is an unfinished download: finish it, or delete the file", file)
	}
	return err
}

// checkShards reads the indexes one after another, because they can be large.
func (c *checker) checkShards(ctx context.Context, files []model.File) error {
	shards := newShardCheck(&c.findings, files)
	shards.notExcluded = func(file string) bool { return !choice.Excludes(c.source, file) }
	if s, ok := c.source.(narrowedSource); ok {
		shards.leftOut = s.LeftOut()
	}
	indexes := slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return !isIndex(f.Path) })
	slices.SortFunc(indexes, func(a, b model.File) int { return strings.Compare(a.Path, b.Path) })
	var total int64
	for i, f := range indexes {
		switch {
		case f.Size > maxIndex:
			c.warn("%s is not checked, because it has more than %d MiB", f.Path, maxIndex>>20)
		case i >= maxIndexes || total+f.Size > maxIndexBytes:
			c.warn("%s is not checked, because only %d indexes of %d MiB together are",
				f.Path, maxIndexes, maxIndexBytes>>20)
		default:
			total += f.Size
			text, isPointer, err := c.readSmall(ctx, f)
			if err != nil {
				return err
			}
			if !isPointer {
				shards.checkIndex(f.Path, text)
			}
		}
	}
	shards.checkSeries(files)
	return nil
}

func isIndex(file string) bool {
	return strings.Contains(file, ".index.") && indexName.MatchString(file)
}

func mayBePointer(f model.File) bool { return f.Size >= minPointer && f.Size <= maxPointer }

// checkContents opens each file at most once, because model hubs limit the rate of requests.
func (c *checker) checkContents(ctx context.Context, files []model.File) error {
	var toRead []model.File
	for _, f := range files {
		switch {
		case f.Size == 0 && weights.NeverEmpty(f.Path):
			c.refuse("%s is empty: download it again", f.Path)
		case weights.HasSigns(f.Path, f.Size), mayBePointer(f) && !isIndex(f.Path):
			toRead = append(toRead, f)
		}
	}
	if err := checkEach(ctx, c.source, toRead, c.checkContent); err != nil {
		return err
	}
	for parts, found := range c.splits {
		file := slices.Min(found)
		if _, _, numbered := parseShard(file); len(found) < parts && !numbered {
			c.refuse("%s is one of %d parts, as its header says: add the other parts", file, parts)
		}
	}
	return nil
}

func (c *checker) checkContent(ctx context.Context, f model.File) error {
	h, err := c.readHeader(ctx, f)
	switch {
	case err != nil:
		return err
	case h.Text:
		c.refuse("%s is text, not weights: it may be a web page or an error that a download has saved; "+
			"download the file again", f.Path)
	case f.Size < h.MinSize:
		c.refuse("%s is cut off: it has %d bytes, but its header says at least %d; download it again",
			f.Path, f.Size, h.MinSize)
	case h.Unclear != "":
		c.warn("the size of %s (%d bytes) is not checked, because %s", f.Path, f.Size, h.Unclear)
	}
	if h.Parts > 1 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.splits[h.Parts] = append(c.splits[h.Parts], f.Path)
	}
	return nil
}

func (c *checker) readHeader(ctx context.Context, f model.File) (weights.Header, error) {
	if mayBePointer(f) {
		text, isPointer, err := c.readSmall(ctx, f)
		if err != nil || isPointer {
			return weights.Header{}, err
		}
		return weights.ReadHeader(f.Path, bytes.NewReader(text), f.Size)
	}
	if s, ok := c.source.(headerScanner); ok {
		if h, ok := s.scannedHeader(f.Path); ok {
			return h, nil
		}
	}
	r, err := openForCheck(ctx, c.source, f.Path)
	if err != nil {
		return weights.Header{}, err
	}
	defer r.Close()
	h, err := weights.ReadHeader(f.Path, r, f.Size)
	if err != nil {
		err = fmt.Errorf("read %q: %w", f.Path, err)
	}
	return h, err
}

// readSmall reads a whole file, and refuses it if it is a git-lfs pointer.
func (c *checker) readSmall(ctx context.Context, f model.File) (text []byte, isPointer bool, err error) {
	if text, err = readWhole(ctx, c.source, f); err != nil {
		return nil, false, err
	}
	if isPointer = bytes.HasPrefix(text, []byte(pointerVersion)); isPointer {
		c.refuse("%s is a git-lfs pointer, not the file: run `git lfs pull`", f.Path)
	}
	return text, isPointer, nil
}
