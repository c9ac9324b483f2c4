package registries

import (
	"slices"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
)

func TestLayersToLookUp(t *testing.T) {
	// Three layers. Registry A has an earlier image with layer 0, and registry B has one with layer 2.
	layers := make([]SurveyLayer, 3)
	setDigests(layers, [][]model.Layer{
		{{Digest: "sha256:0"}, {}, {}},
		{{}, {}, {Digest: "sha256:2"}},
		nil, // registry C does not answer
	})
	for name, c := range map[string]struct {
		has        []bool
		packedInto bool
		want       []int
	}{
		"copied to A":   {[]bool{true, false, false}, false, []int{2}},
		"copied to B":   {[]bool{false, false, true}, false, []int{0}},
		"copied to D":   {[]bool{false, false, false}, false, []int{0, 2}},
		"packed into A": {[]bool{true, false, false}, true, nil},
	} {
		if got := layersToLookUp(layers, c.has, c.packedInto); !slices.Equal(got, c.want) {
			t.Errorf("%s: layers %v, want %v", name, got, c.want)
		}
	}
}

func TestPackOrder(t *testing.T) {
	locations := []Location{{Region: "north"}, {}, {Region: "south"}, {Region: "south"}}
	for region, want := range map[string][]int{"south": {2, 3, 0, 1}, "west": {0, 1, 2, 3}, "": {0, 1, 2, 3}} {
		if got := PackOrder(locations, region); !slices.Equal(got, want) {
			t.Errorf("source in region %q: %v, want %v", region, got, want)
		}
	}
}
