package room

import (
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
)

// TestChooseRemovals: each layer has 1 GiB.
func TestChooseRemovals(t *testing.T) {
	for name, c := range map[string]struct {
		images  []string // one letter for each layer, the least important image first
		missing int64
		want    []string
		left    int64
	}{
		"the least important one is enough": {[]string{"ab", "cd"}, 2, []string{"ab"}, 0},
		"both are needed":                   {[]string{"ab", "cd"}, 3, []string{"ab", "cd"}, -1},
		"they are not enough":               {[]string{"ab", "cd"}, 5, []string{"ab", "cd"}, 1},
		"the removal of one frees nothing":  {[]string{"a", "ab", "c"}, 1, []string{"ab"}, 0},
		"two images have the same layers":   {[]string{"ab", "ba"}, 2, []string{"ab", "ba"}, 0},
		"two tasks have the image":          {[]string{"a", "b", "a"}, 1, []string{"b"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var manifests []digest.Digest
			images := map[digest.Digest]string{}
			for _, layers := range c.images {
				manifest := digest.FromString(layers)
				images[manifest] = layers
				manifests = append(manifests, manifest)
			}
			missing := func(without []digest.Digest) (int64, error) {
				freed := map[rune]bool{}
				for _, manifest := range without {
					for _, layer := range images[manifest] {
						freed[layer] = true
					}
				}
				for manifest, layers := range images {
					if !slices.Contains(without, manifest) {
						for _, layer := range layers {
							delete(freed, layer)
						}
					}
				}
				return c.missing - int64(len(freed)), nil
			}
			chosen, left, err := chooseRemovals(manifests, missing)
			var got []string
			for _, manifest := range chosen {
				got = append(got, images[manifest])
			}
			if err != nil || !slices.Equal(got, c.want) || left != c.left {
				t.Errorf("got %v, %d GiB missing, %v; want %v, %d GiB missing", got, left, err, c.want, c.left)
			}
		})
	}
}
