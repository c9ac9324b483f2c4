package publish

import (
	"context"
	"io"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/weights"
	"github.com/shoal-project/shoal/model"
)

// Source is where the files of a model are before they are packed. If it is also a fmt.Stringer, checksum errors
// include its name.
type Source interface {
	// List returns all files. The caller checks their paths.
	List(ctx context.Context) ([]model.File, error)
	// Open returns the content of a listed file from offset to its end. If the file has changed
	// since it was listed, Open or Read returns an error.
	Open(ctx context.Context, path string, offset int64) (io.ReadCloser, error)
}

// ChecksumKeeper is a Source that keeps the checksums that Pack has computed, so that List can
// return them the next time.
type ChecksumKeeper interface {
	// KeepChecksums receives the sha256 of files by path. It returns no error, because a lost
	// checksum only costs time.
	KeepChecksums(sums map[string]digest.Digest)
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
	return source.Open(ctx, path, 0)
}

// SourceWarnings returns what the last List of source has noticed, for example a pattern that
// matches no file. A source offers them with the optional method Warnings() []string.
func SourceWarnings(source Source) []string {
	if s, ok := source.(interface{ Warnings() []string }); ok {
		return s.Warnings()
	}
	return nil
}
