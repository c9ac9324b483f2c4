package fill

import (
	"fmt"
	"slices"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const mib, gib = 1 << 20, 1 << 30

func TestChooseDraftWindow(t *testing.T) {
	for name, tc := range map[string]struct {
		size, free, own, capacity int64
		waits                     bool
	}{
		"a first shard":                   {5e9, 2 * gib, 0, gib, false},
		"a second shard":                  {5e9, gib, gib, 512 * mib, false},
		"a third shard":                   {5e9, 512 * mib, 1536 * mib, 0, true},
		"a small file beside own shards":  {5 * mib, 512 * mib, 1536 * mib, 5 * mib, false},
		"a small model beside shards":     {48 * mib, 512 * mib, 0, 16 * mib, false},
		"a large model takes the rest":    {200e9, 512 * mib, 0, 512 * mib, false},
		"a model finds too little":        {200e9, 511 * mib, 0, 0, false},
		"a small model finds nothing":     {5 * mib, 0, 0, 0, false},
		"own windows would not be enough": {5e9, 100 * mib, 16 * mib, 0, false},
		"own windows would be enough":     {48 * mib, 0, 8 * mib, 0, true},
	} {
		if capacity, waits := chooseDraftWindow(tc.size, tc.free, tc.own); capacity != tc.capacity || waits != tc.waits {
			t.Errorf("%s: %d bytes, waits: %t; want %d and %t", name, capacity, waits, tc.capacity, tc.waits)
		}
	}
}

// TestModelsShareDraftMemory: models arrive one after the other, each with three files. None waits without a window.
func TestModelsShareDraftMemory(t *testing.T) {
	for name, tc := range map[string]struct {
		memory int64
		sizes  []int64 // of the files, by model
		stored int     // models without a window
	}{
		"two large models":       {2 * gib, []int64{5e9, 200e9}, 0},
		"five large models":      {2 * gib, slices.Repeat([]int64{5e9}, 5), 3},
		"30 small models":        {2 * gib, slices.Repeat([]int64{33 * mib}, 30), 0},
		"30 beside a large one":  {2 * gib, append([]int64{5e9}, slices.Repeat([]int64{5 * mib}, 30)...), 0},
		"little memory":          {128 * mib, []int64{5e9, 48 * mib, 500 * mib}, 1},
		"no memory for anything": {0, []int64{5 * mib}, 1},
	} {
		memory, stored, sum := newDraftMemory(tc.memory), 0, int64(0)
		for i, size := range tc.sizes {
			before := sum
			for range 3 {
				capacity, released := memory.reserve(newFill(store.Key{}, upstreams.Repository{Upstream: fmt.Sprint(i)}), size)
				if sum += capacity; released != nil && sum == before {
					t.Errorf("%s: model %d waits for others", name, i)
				}
			}
			if sum == before {
				stored++
			}
		}
		if stored != tc.stored || sum > tc.memory {
			t.Errorf("%s: %d models are stored, want %d; the windows have %d bytes", name, stored, tc.stored, sum)
		}
	}
}
