package publish

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// headersOf returns the beginning of a tar with these entries.
func headersOf(t testing.TB, headers ...tar.Header) []byte {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, h := range headers {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
	}
	return buf.Bytes()
}

// scanBytes lists a tar as the layer of an image that may expand to limit bytes.
func scanBytes(content []byte, limit int64) (*ImageSource, error) {
	a := &ImageSource{files: map[string]imageFile{}, choice: choice.ForImage(0)}
	r := ordinary.NewTarReader(bytes.NewReader(content), ordinary.NewTarBudget(limit, maxFiles))
	return a, a.scanTar(&imageLayer{Layer: ordinary.Layer{Encoding: ordinary.Tar}}, r)
}

func TestTarsPastTheirLimits(t *testing.T) {
	folder := tar.Header{Typeflag: tar.TypeDir, Name: "a/"}
	for want, content := range map[string][]byte{
		"expands to more than 64KiB": headersOf(t, tar.Header{Name: "zeros", Size: 1 << 40}),
		"the limit for layers":       bytes.Repeat(headersOf(t, folder), 200),
		"more than 4096 bytes":       headersOf(t, tar.Header{Name: strings.Repeat("a/", 3000) + "a"}),
	} {
		if _, err := scanBytes(content, 64<<10); err == nil || !strings.Contains(err.Error(), want) || len(err.Error()) > 500 {
			t.Errorf("%.600v, want %q", err, want)
		}
	}
	huge := bytes.NewReader(headersOf(t, tar.Header{Name: "zeros", Size: 2 << 30}))
	_, err := parseLayerTar(huge, newTarBudget(1<<20))
	if err == nil || errors.Is(err, errOtherTar) || !strings.Contains(err.Error(), "expands") {
		t.Errorf("restoring a layer: %v", err)
	}
}

func FuzzScanTar(f *testing.F) {
	f.Add(headersOf(f, tar.Header{Typeflag: tar.TypeDir, Name: "a/"}, tar.Header{Name: "a/b.gguf"}))
	f.Fuzz(func(t *testing.T, content []byte) {
		const limit = 1 << 20
		a, _ := scanBytes(content, limit)
		var sum int64
		for name, file := range a.files {
			if sum += file.size; sum > limit || model.CheckPath(name) != nil {
				t.Errorf("%q of %d bytes is listed", name, file.size)
			}
		}
		if l, err := parseLayerTar(bytes.NewReader(content), ordinary.NewTarBudget(limit, maxFiles)); err == nil && l.Size != int64(len(content)) {
			t.Errorf("a layer of %d bytes from %d", l.Size, len(content))
		}
	})
}

// sameIndex has one index under all names.
type sameIndex struct {
	bytesSource
	opened int
}

func (s *sameIndex) Open(context.Context, string, int64, readahead.Caller) (io.ReadCloser, error) {
	s.opened++
	return io.NopCloser(strings.NewReader("{}")), nil
}

func TestManyIndexes(t *testing.T) {
	var files []model.File
	for i := range maxIndexes + 1 {
		files = append(files, model.File{Path: fmt.Sprintf("%04d.index.json", i), Size: 2})
	}
	source := &sameIndex{}
	warnings, err := Check(wait.Context(t), source, files)
	if err != nil || source.opened != maxIndexes || len(warnings) != 1 || !strings.HasPrefix(warnings[0], "1000.index.json is not checked") {
		t.Errorf("%d indexes were read: %q, %v", source.opened, warnings, err)
	}
}

func TestNamesInAnIndexStayText(t *testing.T) {
	for _, name := range []string{`\u001b[2J\n`, strings.Repeat("x", 4000), strings.Repeat("x", 1<<20)} {
		warnings, err := checkSource(t, bytesSource{"m.safetensors.index.json": `{"weight_map":{"t":"` + name + `"}}`})
		if text := fmt.Sprint(warnings, err); len(text) > 600 || !strings.Contains(text, "index.json") || strings.Contains(text, "\x1b") {
			t.Errorf("%.700q", text)
		}
	}
}

func TestTextInPlaceOfWeights(t *testing.T) {
	page := "<!doctype html><html><head><title>Tiny</title></head>" + strings.Repeat("1\n", 5000)
	_, err := checkSource(t, bytesSource{
		"model.safetensors": page, "model.gguf": "Access to this model is restricted.\n", "yolo.pt": page, "index.html": page,
	})
	if err == nil || strings.Count(err.Error(), " is text, not weights") != 3 {
		t.Error(err)
	}
}
