package bucket

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
)

// textStore has objects by their keys.
type textStore map[string]string

func (s textStore) List(context.Context, string, string) (page []Object, _ string, _ error) {
	for _, key := range slices.Sorted(maps.Keys(s)) {
		page = append(page, Object{Key: key, Size: int64(len(s[key]))})
	}
	return page, "", nil
}

func (textStore) Head(_ context.Context, o Object) (int64, string, error) { return o.Size, "", nil }

func (s textStore) Get(_ context.Context, o Object, offset, n int64) (*http.Response, error) {
	return &http.Response{
		StatusCode: http.StatusPartialContent, Body: io.NopCloser(strings.NewReader(s[o.Key][offset:][:n])),
		Header: http.Header{"Content-Range": {fmt.Sprintf("bytes %d-%d/%d", offset, offset+n-1, o.Size)}},
	}, nil
}

func (textStore) Close() {}

// TestUploadOfFailedDownload: tools that sync a folder also upload the notes of Hugging Face's client.
func TestUploadOfFailedDownload(t *testing.T) {
	for _, path := range []string{"team/m", "team"} {
		store := textStore{
			"team/m/config.json":                      "{}",
			"team/m/.cache/huggingface/trees/c1.json": `{"format_version": 1, "files": {"config.json": {}, "pytorch_model.bin": {}}}`,
		}
		check := func() error {
			s, err := New(Config{Bucket: "b", Path: path}, Store{Requests: store})
			if err != nil {
				t.Fatal(err)
			}
			files, err := s.List(t.Context())
			if err == nil {
				_, err = publish.Check(t.Context(), s, files)
			}
			return err
		}
		if err := check(); err == nil || !strings.Contains(err.Error(), "lacks its weights") {
			t.Errorf("%s without weights: %v", path, err)
		}
		store["team/m/pytorch_model.bin"] = "\x80\x02"
		if err := check(); err != nil {
			t.Errorf("%s with weights: %v", path, err)
		}
	}
}
