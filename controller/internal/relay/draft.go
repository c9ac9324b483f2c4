package relay

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/docker/go-units"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/remote"
)

const (
	// minBytes is the size of the smallest model with a draft. The change to the image would cost more than it saves.
	minBytes = 32 << 20
	// maxUnhashed limits the files without a sha256, which have to be read first. The source keeps as much in memory.
	maxUnhashed = 32 << 20
	// parallelReads is how many files are asked for at once.
	parallelReads = 16
)

// Source is a listed model on a model hub.
type Source interface {
	// OpenRange returns n bytes of a file. It may keep a small file in memory, and requests no other bytes of a large
	// one. If the server ignores ranges for that, the error of Read is errors.ErrUnsupported.
	OpenRange(
		ctx context.Context, path string, offset, n int64, paused remote.PauseFunc,
	) (io.ReadCloser, error)
	// KeptBytes returns the size of the files in memory.
	KeptBytes() int64
}

// Unsuited says why a model gets no draft. Another try would give the same result.
type Unsuited string

// Error implements error.
func (u Unsuited) Error() string { return string(u) }

// Draft is one commit of a model, with the source that the login of its namespace has opened.
type Draft struct {
	// Digest is that of its manifest, and Bytes the size of its files.
	Digest digest.Digest
	Bytes  int64

	id       string
	memory   int64
	manifest []byte
	source   Source
	files    map[digest.Digest]draft.File
}

// Reference returns the name under which nodes fetch d.
func (d *Draft) Reference() string { return draft.Reference(d.id, d.Digest) }

// CheckFiles returns an Unsuited unless the list of a model allows a draft.
func CheckFiles(files []model.File) error {
	var size, unhashed int64
	for _, f := range files {
		if size += f.Size; !hasSHA256(f) {
			unhashed += f.Size
		}
	}
	switch {
	case size < minBytes:
		return Unsuited("it is smaller than " + units.BytesSize(minBytes))
	case len(files) > draft.MaxFiles:
		return Unsuited(fmt.Sprintf("it has more than %d files", draft.MaxFiles))
	case unhashed > maxUnhashed:
		return Unsuited("its source lists no sha256 for " + units.BytesSize(float64(unhashed)) + " of it")
	}
	return nil
}

func hasSHA256(f model.File) bool {
	d := digest.Digest(f.Checksum)
	return d.Validate() == nil && d.Algorithm() == digest.SHA256
}

// NewDraft describes files that have passed CheckFiles. id is the result of draft.ID. It reads a byte of each file,
// because the nodes may get the others with another namespace's login. The error is an Unsuited, or one of the source.
func NewDraft(ctx context.Context, id string, source Source, listed []model.File) (*Draft, error) {
	files := make([]draft.File, len(listed))
	err := concurrent.Times(ctx, len(files), parallelReads, func(ctx context.Context, i int) (err error) {
		files[i] = draft.File{Path: listed[i].Path, Size: listed[i].Size}
		files[i].SHA256, err = sha256Of(ctx, source, listed[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	d := &Draft{id: id, manifest: draft.Manifest(files), source: source, files: map[digest.Digest]draft.File{}}
	d.Digest, d.memory = digest.FromBytes(d.manifest), draftMemory+source.KeptBytes()
	for _, f := range files {
		d.files[f.SHA256] = f
		d.Bytes += f.Size
	}
	return d, nil
}

// sha256Of reads a file unless its source lists the sha256. Hugging Face has only git's hash for small files.
func sha256Of(ctx context.Context, source Source, f model.File) (digest.Digest, error) {
	if hasSHA256(f) {
		return digest.Digest(f.Checksum), checkRanges(ctx, source, f)
	}
	if publish.LacksHash(f) {
		return "", Unsuited(fmt.Sprintf("its source lists no checksum for %.200q", f.Path))
	}
	content, err := source.OpenRange(ctx, f.Path, 0, f.Size, nil)
	if err != nil {
		return "", err
	}
	defer content.Close()
	return publish.VerifyFile(f, content)
}

// checkRanges reads the second byte of a file. A source without ranges would send it from its start for each request.
func checkRanges(ctx context.Context, source Source, f model.File) error {
	if f.Size == 0 {
		return nil
	}
	content, err := source.OpenRange(ctx, f.Path, min(f.Size-1, 1), 1, nil)
	if err != nil {
		return err
	}
	defer content.Close()
	if _, err = io.ReadFull(content, make([]byte, 1)); errors.Is(err, errors.ErrUnsupported) {
		return Unsuited("its source does not send parts of a file")
	}
	return err
}
