package publish

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// countingSource has files whose content is their path, and counts those that are open.
type countingSource struct {
	Source
	open            atomic.Int64
	broken, refused string // paths
}

type countedFile struct {
	io.Reader
	of *countingSource
}

func (f countedFile) Close() error {
	f.of.open.Add(-1)
	return nil
}

var errBrokenFile = errors.New("broken")

func (s *countingSource) Open(_ context.Context, path string, offset int64, caller readahead.Caller) (io.ReadCloser, error) {
	s.open.Add(1)
	switch path {
	case s.broken:
		return countedFile{iotest.ErrReader(errBrokenFile), s}, nil
	case s.refused:
		caller.Throttled()
	}
	return countedFile{strings.NewReader(path[offset:]), s}, nil
}

func newFilesAhead(source Source, size int64, shared *atomic.Int64) *filesAhead {
	a := &filesAhead{source: source, shared: shared}
	for i := range 20 {
		a.left = append(a.left, model.File{Path: fmt.Sprintf("f%02d", i), Size: size})
	}
	return a
}

func readAhead(ctx context.Context, a *filesAhead, path string, offset int64) (string, error) {
	f, err := a.open(ctx, path, offset)
	if err != nil {
		return "", err
	}
	defer f.Close()
	content, err := io.ReadAll(f)
	return string(content), err
}

func TestFilesAheadStayWithinTheirLimits(t *testing.T) {
	for name, tc := range map[string]struct {
		size         int64
		layers, want int
	}{
		"tiny files":   {100, 1, maxFilesAhead},
		"larger files": {6 << 20, 1, 3},
		"many layers":  {4 << 20, 10, 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			var source countingSource
			var shared atomic.Int64
			var all []*filesAhead
			for range tc.layers {
				a := newFilesAhead(&source, tc.size, &shared)
				if _, err := readAhead(t.Context(), a, "f00", 0); err != nil {
					t.Fatal(err)
				}
				all = append(all, a)
			}
			synctest.Wait()
			early := source.open.Load()
			for _, a := range all {
				a.close()
			}
			if early != int64(tc.want) || source.open.Load() != 0 || shared.Load() != 0 {
				t.Errorf("%s: %d files were opened early, want %d; %d files and %d bytes are left",
					name, early, tc.want, source.open.Load(), shared.Load())
			}
		})
	}
}

// The layer is resumed in the middle of a file. The source refuses a request, and later fails.
func TestFilesAheadGiveWhatTheSourceWould(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &countingSource{refused: "f06", broken: "f09"}
		a := newFilesAhead(source, 3, new(atomic.Int64))
		for i, offset := 3, int64(1); i < 20; i, offset = i+1, 0 {
			path := fmt.Sprintf("f%02d", i)
			got, err := readAhead(t.Context(), a, path, offset)
			if isRight := got == path[offset:] && err == nil; !isRight && (path != source.broken || !errors.Is(err, errBrokenFile)) {
				t.Errorf("%s has %q: %v", path, got, err)
			}
			synctest.Wait()
			if open := source.open.Load(); i >= 3+maxFilesAhead && open > 0 {
				t.Errorf("%d files are opened early after a refusal", open)
			}
		}
	})
}
