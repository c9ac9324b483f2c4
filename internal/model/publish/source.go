package publish

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Source is where the files of a model are before they are packed. If it is also a fmt.Stringer, checksum errors
// include its name.
type Source interface {
	// List returns all files. The caller checks their paths.
	List(ctx context.Context) ([]model.File, error)
	// Open returns the content of a listed file from offset to its end. If the file has changed
	// since it was listed, Open or Read returns an error. A source that reads over a network
	// passes caller on to its requests.
	Open(ctx context.Context, path string, offset int64, caller readahead.Caller) (io.ReadCloser, error)
}

// OpenFunc is like the method Open of a Source. size is that of the file.
type OpenFunc func(ctx context.Context, path string, offset, size int64) (io.ReadCloser, error)

// nearbyCopy is a Source with the list of another one.
type nearbyCopy struct {
	files []model.File
	open  OpenFunc
}

func (c nearbyCopy) List(context.Context) ([]model.File, error) { return c.files, nil }

func (c nearbyCopy) Open(
	ctx context.Context, path string, offset int64, _ readahead.Caller,
) (io.ReadCloser, error) {
	i, _ := slices.BinarySearchFunc(c.files, path, func(f model.File, path string) int { return cmp.Compare(f.Path, path) })
	return c.open(ctx, path, offset, c.files[i].Size) // a layer's files are sorted, and it opens no others
}

// ListFor lists a source that has to give the image expect, or a new one if that is "". An existing
// image may have been packed from objects that List refuses today.
func ListFor(ctx context.Context, source Source, expect digest.Digest) ([]model.File, error) {
	if s, ok := source.(interface{ AllowAsStored() }); ok && expect != "" {
		s.AllowAsStored()
	}
	return source.List(ctx)
}

// ChecksumKeeper is a Source that keeps the checksums that Pack has computed, so that List can
// return them the next time.
type ChecksumKeeper interface {
	// KeepChecksums receives the sha256 of files by path. It returns no error, because a lost
	// checksum only costs time.
	KeepChecksums(sums map[string]digest.Digest)
}

// originSource is a Source that knows more about the place of a file than its path in the model.
type originSource interface {
	Origins(path string) []string
}

// headOpener is a Source that can open a file without reading ahead.
type headOpener interface {
	OpenHead(ctx context.Context, path string) (io.ReadCloser, error)
}

// headerScanner is a Source whose List has read the headers of some files already.
type headerScanner interface {
	scannedHeader(path string) (weights.Header, bool)
}

// openForCheck opens a file of which perhaps only the beginning will be read.
func openForCheck(ctx context.Context, source Source, path string) (io.ReadCloser, error) {
	if s, ok := source.(headOpener); ok {
		return s.OpenHead(ctx, path)
	}
	return source.Open(ctx, path, 0, readahead.Caller{})
}

// isSequential reports whether the files should be read one after another, in the order of their paths.
func isSequential(source Source) bool {
	s, ok := source.(interface{ Sequential() bool })
	return ok && s.Sequential()
}

// checkEach calls check for the files, several at once if the source allows it.
func checkEach(ctx context.Context, source Source, files []model.File, check func(context.Context, model.File) error) error {
	limit := parallelChecks
	if isSequential(source) {
		limit = 1
		files = slices.Clone(files)
		slices.SortFunc(files, func(a, b model.File) int { return cmp.Compare(a.Path, b.Path) })
	}
	return cmp.Or(concurrent.Each(ctx, files, limit, check), ctx.Err())
}

// readWhole reads a file for a check. The caller limits its size.
func readWhole(ctx context.Context, source Source, f model.File) ([]byte, error) {
	r, err := openForCheck(ctx, source, f.Path)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	content := make([]byte, max(f.Size, 0))
	if _, err := io.ReadFull(r, content); err != nil {
		return nil, fmt.Errorf("read %q: %w", f.Path, err)
	}
	return content, nil
}

// SourceWarnings returns what the last List of source has noticed, for example a pattern that
// matches no file. A source offers them with the optional method Warnings() []string.
func SourceWarnings(source Source) []string {
	if s, ok := source.(interface{ Warnings() []string }); ok {
		return s.Warnings()
	}
	return nil
}

// narrowedSource is a Source that knows the formats of weights. See choice.Outcome.
type narrowedSource interface {
	Advice(ctx context.Context) []string
	Ambiguity() string
	LeftOut() []string
	DescribeLeftOut(maxNames int) string
	ChangedByRules() string
}

// DescribeLeftOut says which other copies of the weights the last List of source has left out, and
// how to get them. It is "" if there are none. The text has less than maxNames + 400 bytes.
func DescribeLeftOut(source Source, maxNames int) string {
	if s, ok := source.(narrowedSource); ok {
		return s.DescribeLeftOut(maxNames)
	}
	return ""
}

// ChangedByRules says what the last List of source has done differently from model.Rules2, such as
// "keep model.bin". It is "" if those rules give the same files.
func ChangedByRules(source Source) string {
	if s, ok := source.(narrowedSource); ok {
		return s.ChangedByRules()
	}
	return ""
}

// RulesToRecord returns the rules by which the image of a listed source can be packed again. They
// are model.Rules2 where later ones change nothing, because earlier releases know only those. source
// is nil for an image that is copied.
func RulesToRecord(source Source, listedBy model.Rules) model.Rules {
	listedBy = cmp.Or(listedBy, model.CurrentRules)
	if ChangedByRules(source) == "" {
		return min(listedBy, model.Rules2)
	}
	return listedBy
}

// ListingWarnings returns what a program will miss in the listed files, or will not read, and then
// SourceWarnings. It reads only a few small files, such as config.json.
func ListingWarnings(ctx context.Context, source Source) []string {
	if s, ok := source.(narrowedSource); ok {
		return append(s.Advice(ctx), SourceWarnings(source)...)
	}
	return SourceWarnings(source)
}
