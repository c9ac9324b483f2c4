package packing

import (
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// However many layers a model has, the report of its packing stays valid, and lists the first large ones.
func TestFinishedLayers(t *testing.T) {
	var last Progress
	progress := newLayerProgress(func(p Progress) { last = p }, nil)
	progress.finish(ocispec.Descriptor{Digest: digest.FromString("config.json"), Size: 100})
	for i := range 1000 {
		progress.finish(ocispec.Descriptor{Digest: digest.FromString(fmt.Sprint(i)), Size: 5e9})
	}
	layers, err := parseLayers(last.Layers)
	if err != nil || len(layers) < 300 || layers[7].Digest != digest.FromString("7") || layers[7].Size != 5e9 {
		t.Errorf("%d layers: %v", len(layers), err)
	}
}

func FuzzParseLayers(f *testing.F) {
	f.Add(digest.FromString("").String() + " 5\n")
	f.Add("sha256:../../x 5\n")
	f.Add(digest.FromString("").String() + " -5")
	f.Fuzz(func(t *testing.T, lines string) {
		layers, err := parseLayers(lines)
		if (jobReport{Layers: lines}.validate() == nil) != (err == nil) {
			t.Errorf("a report is judged differently from its layers: %v", err)
		}
		for _, l := range layers {
			if l.Digest.Validate() != nil || l.Size < 0 {
				t.Errorf("%+v is accepted", l)
			}
		}
	})
}
