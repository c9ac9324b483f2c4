package publish_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/model/xethash"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// xetSource has one file, with a Xet hash.
type xetSource []byte

func (s xetSource) List(context.Context) ([]model.File, error) {
	var h xethash.Hash
	h.Write(s)
	return []model.File{{Path: "weights", Size: int64(len(s)), Checksum: fmt.Sprintf("xet:%x", h.Sum(nil))}}, nil
}

func (s xetSource) Open(_ context.Context, _ string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(s[offset:])), nil
}

// TestXetHashResumes: the saved progress has the state of this hash, whose chunks end anywhere.
func TestXetHashResumes(t *testing.T) {
	t.Parallel()
	cfg := publish.PackConfig{Source: xetSource(bytesOf(5, 2*resumedAt)), Target: newRegistry(t).open("models/m"), Tag: "v1", StateDir: t.TempDir()}
	ctx, cancel := context.WithCancel(wait.Context(t))
	defer cancel()
	stopped := cfg
	stopped.Progress = func(publish.Progress) {
		if savedBeyond(cfg.StateDir, resumedAt) {
			cancel()
		}
	}
	if _, err := publish.Pack(ctx, stopped); !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled pack: %v", err)
	}
	if result, err := publish.Pack(wait.Context(t), cfg); err != nil || result.BytesRead > resumedAt+model.HashLayerPiece { // the tar has headers, too
		t.Errorf("after the resume: %+v, %v", result, err)
	}
}

// TestVerificationOfFoundImage: an image from another source was not compared with the checksums of this one.
func TestVerificationOfFoundImage(t *testing.T) {
	sum := digest.FromString("a")
	files := []model.File{
		{Path: "a", Checksum: sum.String()}, {Path: "b", Checksum: "crc32:01"}, {Path: "c", Checksum: "git-blob:01"}, {Path: "d", Checksum: "etag:01"},
	}
	layers := []model.Layer{{Files: []model.TarFile{
		{Path: "a", SHA256: sum}, {Path: "b", SHA256: sum, SourceChecksum: "crc32:01"}, {Path: "c", SHA256: sum},
		{Path: "d", SHA256: sum, SourceChecksum: "etag:01"},
	}}}
	const want = "1 file by sha256, 1 file by a CRC, 2 files only by size"
	if got := publish.DescribeVerification(nil, publish.WithKnownChecksums(files, layers)); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
