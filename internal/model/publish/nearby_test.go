package publish_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestPackFromNearby: the image is the same, and the source sends only what the copy does not.
func TestPackFromNearby(t *testing.T) {
	t.Parallel()
	const name, size = "big.bin", 2 * resumedAt
	content, lost := bytesOf(5, size), errors.New("the node is lost")
	root := writeTree(t, map[string][]byte{name: content})
	files := []model.File{{Path: name, Size: size, Checksum: digest.FromBytes(content).String()}}
	want, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: newDir(t, root, ""), Target: newRegistry(t).open("m"), Tag: "v1"})
	if err != nil {
		t.Fatal(err)
	}
	for fault, tc := range map[string]struct {
		nearby     func() io.Reader
		fromSource int64 // at most
	}{
		"none":          {func() io.Reader { return bytes.NewReader(content) }, 0},
		"it is away":    {func() io.Reader { return iotest.ErrReader(lost) }, size},
		"it breaks off": {func() io.Reader { return io.MultiReader(bytes.NewReader(content[:size-1]), iotest.ErrReader(lost)) }, size},
		"a wrong byte": {func() io.Reader {
			return io.MultiReader(bytes.NewReader([]byte{^content[0]}), bytes.NewReader(content[1:]))
		}, size},
	} {
		t.Run(fault, func(t *testing.T) {
			source := newDir(t, root, "")
			if _, err := source.List(t.Context()); err != nil {
				t.Fatal(err)
			}
			got, err := publish.Pack(wait.Context(t), publish.PackConfig{
				Source: source, Files: files, Target: newRegistry(t).open("m"), Tag: "v1", StateDir: t.TempDir(),
				Nearby: func(_ context.Context, _ string, offset, _ int64) (io.ReadCloser, error) {
					r := tc.nearby()
					_, err := io.CopyN(io.Discard, r, offset)
					return io.NopCloser(r), err
				},
			})
			if err != nil || got.Image.Digest() != want.Image.Digest() {
				t.Fatalf("another image: %v", err)
			}
			if read := source.BytesRead(); read > tc.fromSource {
				t.Errorf("the source has sent %d bytes", read)
			}
		})
	}
}
