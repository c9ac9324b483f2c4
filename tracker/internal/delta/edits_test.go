package delta

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

func TestDiff(t *testing.T) {
	type edits = Edits[byte]
	for _, c := range []struct {
		base, next string
		want       edits
	}{
		{"abc", "abc", nil},
		{"abc", "axyc", edits{{Keep: 1, Drop: 1, Add: []byte("xy")}}},
		{"abc", "", edits{{Drop: 3}}},
		{"abcde", "bcdex", edits{{Drop: 1}, {Keep: 4, Add: []byte("x")}}},
		{"xaaay", "aaa", edits{{Drop: 1}, {Keep: 3, Drop: 1}}},
	} {
		if got := Diff([]byte(c.base), []byte(c.next)); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%q to %q: %v, want %v", c.base, c.next, got, c.want)
		}
	}
}

// Any list becomes any other, also in several steps, and the base stays as it is.
func TestEditsGiveTheList(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	list := func() (items []int) {
		for range random.IntN(20) {
			items = append(items, random.IntN(12))
		}
		return items
	}
	for range 5000 {
		base, next, limit := list(), list(), 1+random.IntN(20)
		got, before := base, slices.Clone(base)
		for rest := Diff(base, next); len(rest) > 0; {
			var first Edits[int]
			first, rest = rest.Cut(limit)
			added := 0
			for _, e := range first {
				added += len(e.Add)
			}
			var err error
			got, err = first.Apply(got)
			if err != nil || added > limit {
				t.Fatalf("%v to %v: a step adds %d of at most %d: %v", base, next, added, limit, err)
			}
		}
		if !slices.Equal(got, next) || !slices.Equal(base, before) {
			t.Fatalf("%v to %v gives %v, and leaves %v", before, next, got, base)
		}
	}
}

func FuzzEdits(f *testing.F) {
	f.Add(`[{"keep":1,"drop":1,"add":[7]}]`)
	f.Add(`[{"keep":9223372036854775807,"drop":9223372036854775807}]`)
	f.Add(`[{"keep":-1},{"drop":4}]`)
	f.Fuzz(func(t *testing.T, text string) {
		var edits Edits[int]
		if json.Unmarshal([]byte(text), &edits) != nil {
			return
		}
		base := []int{1, 2, 3}
		next, err := edits.Apply(base)
		if err != nil {
			return
		}
		if again, err := Diff(base, next).Apply(base); err != nil || !slices.Equal(again, next) {
			t.Errorf("%v, %v, want %v", again, err, next)
		}
	})
}
