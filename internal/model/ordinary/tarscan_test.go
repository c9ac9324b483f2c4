package ordinary

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

// scan reads the files that are named "read", and skips all others.
func scan(r *TarReader) error {
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return r.SkipRest()
		}
		if err == nil && h.Name == "read" {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			return err
		}
	}
}

func TestBudget(t *testing.T) {
	const limit, none = 1 << 20, "<nil>"
	for name, tc := range map[string]struct {
		header        tar.Header
		zeros, layers int
		want          string
	}{
		"a file":          {tar.Header{Name: "read", Size: limit / 2}, limit / 2, 1, none},
		"layers together": {tar.Header{Name: "read", Size: limit / 2}, limit / 2, 2, "expands"},
		"a stated size":   {tar.Header{Name: "a", Size: 1 << 40}, 0, 1, "expands"},
		"a hard link":     {tar.Header{Name: "a", Size: 1 << 40, Typeflag: tar.TypeLink}, 0, 1, none},
		"a skipped file":  {tar.Header{Name: "a", Size: limit / 2}, limit / 2, 1, "no file"},
		"a long header":   {tar.Header{Name: strings.Repeat("a", limit/2)}, 0, 1, "no file"},
		"after the end":   {tar.Header{Name: "a"}, limit / 2, 1, "no file"},
	} {
		t.Run(name, func(t *testing.T) {
			var layer bytes.Buffer
			err := tar.NewWriter(&layer).WriteHeader(&tc.header)
			if err != nil {
				t.Fatal(err)
			}
			layer.Write(make([]byte, tc.zeros))
			budget := NewTarBudget(limit, 10)
			for range tc.layers {
				err = scan(NewTarReader(bytes.NewReader(layer.Bytes()), budget))
			}
			if !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}
