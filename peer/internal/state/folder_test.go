package state

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

func testImages(tb testing.TB) map[string]*image.Image {
	tb.Helper()
	layer := storetest.NewLayer(tb, 1, map[string]int64{"a": 1000, "b/c": 0})
	manifest := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromString("manifest"), Size: 100}
	return map[string]*image.Image{
		"model": {Model: &model.Image{Reference: "v1", Manifest: manifest, Layers: []model.Layer{layer.Layer}}},
		"ordinary": {Ordinary: &ordinary.Image{Kind: ordinary.ModelPack, Manifest: manifest, Layers: []ordinary.Layer{
			{Digest: layer.Digest, Size: 7, MediaType: "x", Encoding: ordinary.Raw, Path: "a"},
			{Digest: layer.Digest, Size: 7, MediaType: "x", Encoding: ordinary.Raw, Path: "b"},
		}}},
	}
}

func TestSavedState(t *testing.T) {
	m := Folder{Dir: filepath.Join(t.TempDir(), "node")}
	if models, err := m.Desired(); models != nil || err != nil {
		t.Errorf("before the first save: %v, %v", models, err)
	}
	if _, err := m.Image("r/m:1"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("before the first save: %v", err)
	}
	for _, models := range [][]wire.DesiredModel{{{Name: "a", Reference: "r/a:1", Priority: -3, Tier: wire.TierMemory}, {Name: "b", Reference: "r/b:1"}}, {}} {
		if err := m.SaveDesired(models); err != nil {
			t.Fatal(err)
		}
		got, err := m.Desired()
		if err != nil || !cmp.Equal(got, models) {
			t.Errorf("%v was read as %v, %v", models, got, err)
		}
	}
	for name, image := range testImages(t) {
		if err := m.SaveImage("r/"+name+":1", image); err != nil {
			t.Fatal(err)
		}
	}
	for name, image := range testImages(t) {
		got, err := m.Image("r/" + name + ":1")
		if err != nil || !cmp.Equal(got, image) {
			t.Errorf("%s: %s, %v", name, cmp.Diff(image, got), err)
		}
	}
	if left, err := filepath.Glob(filepath.Join(m.Dir, "*", disk.TempPrefix+"*")); err != nil || len(left) != 0 {
		t.Errorf("unfinished files are left: %v, %v", left, err)
	}
}

// TestSavedImagesAreLimited: the references of all versions that a node ever had do not fill its disk.
func TestSavedImagesAreLimited(t *testing.T) {
	m := Folder{Dir: t.TempDir()}
	dir := filepath.Join(m.Dir, imageFolder)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for i := range maxImages {
		at := filepath.Join(dir, fmt.Sprintf("%d.json", i))
		if err := errors.Join(os.WriteFile(at, nil, 0o600), os.Chtimes(at, time.Time{}, time.Unix(int64(1000+i), 0))); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.SaveImage("r/m:1", testImages(t)["model"]); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Image("r/m:1"); err != nil {
		t.Error(err)
	}
	left, err := os.ReadDir(dir)
	if _, first := os.Stat(filepath.Join(dir, "0.json")); err != nil || len(left) != maxImages || !errors.Is(first, fs.ErrNotExist) {
		t.Errorf("%d references are left, want %d; the oldest one: %v; %v", len(left), maxImages, first, err)
	}
	m.Wanted = func() []string { return []string{"r/m:2"} }
	if err := m.SaveImage("r/m:2", testImages(t)["model"]); err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(dir); len(left) != maxImages+1 {
		t.Errorf("%d references are left: a wanted one counts towards the limit", len(left))
	}
}

// TestNoFolder: without a folder, nothing is saved.
func TestNoFolder(t *testing.T) {
	m := Folder{}
	if err := errors.Join(m.SaveDesired([]wire.DesiredModel{{Name: "a"}}), m.SaveImage("r/m:1", testImages(t)["model"])); err != nil {
		t.Error(err)
	}
	if models, err := m.Desired(); models != nil || err != nil {
		t.Errorf("it has saved %v, %v", models, err)
	}
}

// TestFailedSave: a save that fails does not change what was saved before.
func TestFailedSave(t *testing.T) {
	m := Folder{Dir: t.TempDir()}
	if err := m.SaveDesired([]wire.DesiredModel{{Name: "a"}}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(m.Dir, imageFolder), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.SaveImage("r/m:1", testImages(t)["model"]); err == nil {
		t.Error("an image was saved below a file")
	}
	if err := m.Save(desiredFile, make(chan int)); err == nil {
		t.Error("a value without a JSON form was saved")
	}
	if got, err := m.Desired(); err != nil || len(got) != 1 {
		t.Errorf("left: %v, %v", got, err)
	}
}

// TestDamagedState: an image file with invalid content is refused.
func TestDamagedState(t *testing.T) {
	good := testImages(t)
	raw := func(c *image.Image) string {
		b, err := json.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	ofModel, ofOrdinary := raw(good["model"]), raw(good["ordinary"])
	sum := good["model"].Manifest().String()
	for name, text := range map[string]string{
		"empty":           "",
		"cut off":         ofModel[:len(ofModel)/2],
		"null":            "null",
		"an array":        "[]",
		"an empty object": "{}",
		"both":            ofModel[:len(ofModel)-1] + "," + ofOrdinary[1:],
		"no manifest":     strings.Replace(ofModel, sum, "", 1),
		"odd manifest":    strings.Replace(ofModel, sum, "sha256:../../x", 1),
		"another hash":    strings.Replace(ofOrdinary, sum, "sha512:"+strings.Repeat("0", 128), 1),
		"no layers":       `{"foreign":{"manifest":{"digest":"` + sum + `"}}}`,
		"empty model":     `{"model":{"Manifest":{"digest":"` + sum + `"}}}`,
		"null layers":     `{"foreign":{"manifest":{"digest":"` + sum + `"},"layers":[null]}}`,
		"a path outside":  strings.Replace(ofModel, `"b/c"`, `"../c"`, 1),
		"a negative size": strings.Replace(ofOrdinary, `"size":7`, `"size":-7`, 1),
		"an endless size": strings.ReplaceAll(ofOrdinary, `"size":7`, `"size":9223372036854775807`),
		"an odd layer":    strings.Replace(ofOrdinary, good["ordinary"].Ordinary.Layers[1].Digest.String(), "md5:0", 1),
	} {
		if text == ofModel || text == ofOrdinary {
			t.Fatalf("%s: nothing was changed", name)
		}
		m := Folder{Dir: t.TempDir()}
		at := filepath.Join(m.Dir, imageFile("r/m:1"))
		if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(at, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Image("r/m:1"); err == nil {
			t.Errorf("%s: %s is accepted", name, text)
		}
	}
}

// FuzzSavedState: reading a file with any content returns an error or a value that the node can use.
func FuzzSavedState(f *testing.F) {
	for _, c := range testImages(f) {
		raw, err := json.Marshal(c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	for _, text := range []string{
		"", "null", "{}", `{"model":{},"foreign":{}}`, `{"foreign":{"layers":[null]}}`, `{"model":{"Layers":[{}]}}`,
		`[{"name":"a","reference":"r/a:1","priority":-9223372036854775808},{"priority":9223372036854775807}]`, `[null]`,
	} {
		f.Add([]byte(text))
	}
	dir := f.TempDir()
	m := Folder{Dir: dir}
	if err := os.Mkdir(filepath.Join(dir, imageFolder), 0o700); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		for _, name := range []string{imageFile("r/m:1"), desiredFile} {
			if err := os.WriteFile(filepath.Join(dir, name), raw, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if models, err := m.Desired(); err == nil {
			for _, d := range models {
				if repos, _, err := (&transfer.Registries{Mirrors: []string{"mirror:1"}}).Open(d.Reference, nil); err == nil {
					repos.Close()
				}
			}
		}
		image, err := m.Image("r/m:1")
		if err != nil {
			return
		}
		if image.Manifest() == "" || image.Size() < 0 || len(image.Specs()) == 0 {
			t.Fatalf("image %s of %d bytes, %d layers", image.Manifest(), image.Size(), len(image.Specs()))
		}
		for _, spec := range image.Specs() {
			if spec.Key().String() == "" || spec.Size < 0 {
				t.Fatalf("layer %+v", spec)
			}
		}
		if err := m.SaveImage("r/m:1", image); err != nil {
			t.Fatal(err)
		}
		first, err := os.ReadFile(filepath.Join(dir, imageFile("r/m:1")))
		if err != nil {
			t.Fatal(err)
		}
		again, err := m.Image("r/m:1")
		if err != nil {
			t.Fatalf("a saved image is refused: %v", err)
		}
		second, err := json.Marshal(again)
		if err != nil || !bytes.Equal(first, second) {
			t.Fatalf("%s was read as %s, %v", first, second, err)
		}
	})
}
