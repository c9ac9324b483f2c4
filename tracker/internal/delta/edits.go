// Package delta has the messages that carry only the changes of a long list. Packages tracker and
// tracker/client use them, and their callers see only the whole messages of package wire.
//
// Each message names the version that it builds on. Whoever lacks that version gets everything
// again, so restarts and lost answers need no further rule. The JSON names are permanent.
package delta

import "errors"

// Edit keeps the next Keep items of a list, leaves out the Drop items after them, and inserts Add.
type Edit[T any] struct {
	Keep int `json:"keep,omitempty"`
	Drop int `json:"drop,omitempty"`
	Add  []T `json:"add,omitempty"`
}

// Edits turn one list into another. The items after the last Edit stay.
// Example: [{keep 1, drop 1, add [x y]}] turns [a b c] into [a x y c].
type Edits[T any] []Edit[T]

// Diff returns the edits from base to next. They are short if common items have the same order.
func Diff[T comparable](base, next []T) Edits[T] {
	return DiffFunc(base, next, func(i int) T { return next[i] })
}

// DiffFunc is Diff for lists of which only hashes are compared. item returns the item of next[i].
func DiffFunc[H comparable, T any](base, next []H, item func(i int) T) Edits[T] {
	for len(base) > 0 && len(next) > 0 && base[len(base)-1] == next[len(next)-1] {
		base, next = base[:len(base)-1], next[:len(next)-1]
	}
	var same int
	for same < min(len(base), len(next)) && base[same] == next[same] {
		same++
	}
	places := make(map[H]int, len(base)-same)
	for i := len(base) - 1; i >= same; i-- {
		places[base[i]] = i
	}
	var edits Edits[T]
	edit, at := Edit[T]{Keep: same}, same
	for i := same; i < len(next); i++ {
		place, found := places[next[i]]
		if at < len(base) && base[at] == next[i] { // an item may occur twice
			place = at
		}
		if !found || place < at {
			edit.Add = append(edit.Add, item(i))
			continue
		}
		edit.Drop = place - at
		if edit.Drop+len(edit.Add) > 0 {
			edits = append(edits, edit)
			edit = Edit[T]{}
		}
		edit.Keep++
		at = place + 1
	}
	edit.Drop = len(base) - at
	if edit.Drop+len(edit.Add) > 0 {
		edits = append(edits, edit)
	}
	return edits
}

// Apply returns the edited list. It does not modify base, but returns it if there are no edits.
func (edits Edits[T]) Apply(base []T) ([]T, error) {
	if len(edits) == 0 {
		return base, nil
	}
	left, length := len(base), len(base)
	for _, e := range edits {
		if e.Keep < 0 || e.Drop < 0 || e.Drop > left-e.Keep {
			return nil, errors.New("the changes do not fit the version that they build on")
		}
		left -= e.Keep + e.Drop
		length += len(e.Add) - e.Drop
	}
	next := make([]T, 0, length)
	for _, e := range edits {
		next = append(append(next, base[:e.Keep]...), e.Add...)
		base = base[e.Keep+e.Drop:]
	}
	return append(next, base...), nil
}

// Cut divides the edits, so that the first ones add at most n items. rest applies to their result.
func (edits Edits[T]) Cut(n int) (first, rest Edits[T]) {
	var done int // items of the result that are final
	for i, e := range edits {
		if len(e.Add) > n {
			first = append(edits[:i:i], Edit[T]{Keep: e.Keep, Drop: e.Drop, Add: e.Add[:n]})
			rest = Edits[T]{{Keep: done + e.Keep + n, Add: e.Add[n:]}}
			return first, append(rest, edits[i+1:]...)
		}
		n -= len(e.Add)
		done += e.Keep + len(e.Add)
	}
	return edits, nil
}
