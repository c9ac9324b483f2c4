package bucket

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// keyStore has objects whose content is their key, except that keys which end with "/", "$" or
// "empty" have none. Like "rclone serve s3", it answers ranges with 200.
type keyStore []string

func (k keyStore) List(_ context.Context, prefix, _ string) (page []Object, _ string, _ error) {
	for _, key := range k {
		o := Object{Key: key, Size: int64(len(key))}
		if strings.HasSuffix(key, "/") || strings.HasSuffix(key, "$") || strings.HasSuffix(key, "empty") {
			o.Size = 0
		}
		if strings.HasPrefix(key, prefix) {
			page = append(page, o)
		}
	}
	return page, "", nil
}

func (keyStore) Head(_ context.Context, o Object) (int64, string, error) { return o.Size, "", nil }

func (keyStore) Get(_ context.Context, o Object, offset, n int64) (*http.Response, error) {
	return &http.Response{
		StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(o.Key[offset:][:n])),
		Header: http.Header{"Content-Range": {fmt.Sprintf("bytes %d-%d/%d", offset, offset+n-1, o.Size)}},
	}, nil
}

func (keyStore) Close() {}

func TestChoiceOfObjects(t *testing.T) {
	store := Store{Requests: keyStore{"m/", "m/._____temp/x", "m/.git/", "m/.git/config", "m/1/", "m/w", "m/w2"}}
	for name, tc := range map[string]struct {
		path                       string
		globs                      source.Globs
		files, warning, unfinished string
	}{
		"a clone":           {"m", source.Globs{}, "w w2", `left out: "1" (`, "._____temp/x"},
		"the first rules":   {"m", source.Globs{Rules: model.Rules1}, "._____temp/x .git/config w w2", `"1"`, ""},
		"an unused pattern": {"m", source.Globs{Include: []string{"w", "W2"}}, "w", `pattern "W2" (`, ""},
		"one object":        {"m/w", source.Globs{}, "w", "[]", ""},
	} {
		s, err := New(Config{Bucket: "b", Path: tc.path, Files: tc.globs}, store)
		if err != nil {
			t.Fatal(err)
		}
		files, err := s.List(t.Context())
		var paths []string
		for _, f := range files {
			paths = append(paths, f.Path)
		}
		left, _ := s.Unfinished()
		if strings.Join(paths, " ") != tc.files || strings.Join(left, " ") != tc.unfinished ||
			!strings.Contains(fmt.Sprint(s.Warnings()), tc.warning) {
			t.Fatalf("%s: %q, %v, with %q and %q", name, paths, err, s.Warnings(), left)
		}
		r, err := s.Open(t.Context(), "w", 1, readahead.Caller{})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); string(got) != "/w" || r.Close() != nil {
			t.Errorf("%s: read %q, %v", name, got, err)
		}
	}
}

func TestMarkersOfFolders(t *testing.T) {
	keys := keyStore{"m/1_$folder$", "m/a/w", "m/a_$folder$", "m/empty", "m/nonempty", "m/nonempty/w"}
	for rules, want := range map[model.Rules]string{
		model.Rules1: "1_$folder$ a/w a_$folder$ empty nonempty nonempty/w []",
		model.Rules2: `a/w empty nonempty/w [empty folders are left out: "1" (`,
	} {
		s, err := New(Config{Bucket: "b", Path: "m", Files: source.Globs{Rules: rules}}, Store{Requests: keys})
		if err != nil {
			t.Fatal(err)
		}
		files, err := s.List(t.Context())
		var got strings.Builder
		for _, f := range files {
			got.WriteString(f.Path + " ")
		}
		if fmt.Fprint(&got, s.Warnings()); err != nil || !strings.HasPrefix(got.String(), want) {
			t.Errorf("rules %d: %s, %v", rules, &got, err)
		}
	}
}
