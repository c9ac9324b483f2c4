package delta

import (
	"errors"
	"maps"
	"slices"

	"github.com/shoal-project/shoal/tracker/wire"
)

// Set is a wire.Desired that has each list of nodes once. Hundreds of models may list the same
// thousands of nodes.
type Set struct {
	Models, Unfinished []Model
	PodImages          []PodImages
	Registries         []string
	// Lists are named after the first model that has them, so a new node changes no model.
	Lists map[string][]string
}

// Model is a model whose Nodes are in Set.Lists.
type Model struct {
	wire.DesiredModel
	List string `json:"list,omitempty"`
}

// PodImages is an entry of wire.Desired.PodImages.
type PodImages struct {
	Node   string   `json:"node"`
	Images []string `json:"images"`
}

// NewSet converts d. The result has its own copies of the lists of nodes.
func NewSet(d wire.Desired) Set {
	s := Set{Registries: d.Registries, Lists: map[string][]string{}}
	type slice struct {
		first  *string
		length int
	}
	bySlice, byHash := map[slice]string{}, map[Hash]string{}
	listOf := func(m wire.DesiredModel) string {
		if len(m.Nodes) == 0 {
			return ""
		}
		id := slice{&m.Nodes[0], len(m.Nodes)} // a slice that models share is read only once
		if bySlice[id] == "" {
			hash := HashOf(m.Nodes)
			if byHash[hash] == "" {
				byHash[hash] = s.addList(m.Name, m.Nodes)
			}
			bySlice[id] = byHash[hash]
		}
		return bySlice[id]
	}
	convert := func(models []wire.DesiredModel) []Model {
		all := make([]Model, len(models))
		for i, m := range models {
			all[i] = Model{DesiredModel: m, List: listOf(m)}
			all[i].Nodes = nil
		}
		return all
	}
	s.Models, s.Unfinished = convert(d.Models), convert(d.Unfinished)
	for _, node := range slices.Sorted(maps.Keys(d.PodImages)) {
		s.PodImages = append(s.PodImages, PodImages{node, d.PodImages[node]})
	}
	return s
}

// Len counts the items of all lists.
func (s Set) Len() int {
	n := len(s.Models) + len(s.Unfinished) + len(s.PodImages)
	for _, nodes := range s.Lists {
		n += len(nodes)
	}
	return n
}

// addList returns the name of the new list.
func (s Set) addList(name string, nodes []string) string {
	for name == "" || s.Lists[name] != nil { // an unfinished model may have a finished one's name
		name += "+"
	}
	s.Lists[name] = slices.Clone(nodes)
	return name
}

// Desired is the body of PATCH wire.DesiredPath. It always comes in one request.
type Desired struct {
	Step
	Models     Edits[Model]             `json:"models,omitempty"`
	Unfinished Edits[Model]             `json:"unfinished,omitempty"`
	PodImages  Edits[PodImages]         `json:"podImages,omitempty"`
	Lists      map[string]Edits[string] `json:"lists,omitempty"`
	Registries []string                 `json:"registries,omitempty"`
}

// Sent is what a sender remembers of a Set. The zero value stands for the empty set.
type Sent struct {
	models, unfinished, podImages []Hash
	lists                         map[string][]string
}

// Diff returns the changes since base, and the base of the next call.
func (s Set) Diff(base Sent) (Desired, Sent) {
	d := Desired{Registries: s.Registries, Lists: map[string]Edits[string]{}}
	next := Sent{lists: s.Lists}
	d.Models, next.models = diffByHash(base.models, s.Models)
	d.Unfinished, next.unfinished = diffByHash(base.unfinished, s.Unfinished)
	d.PodImages, next.podImages = diffByHash(base.podImages, s.PodImages)
	for name, nodes := range s.Lists {
		if edits := Diff(base.lists[name], nodes); len(edits) > 0 {
			d.Lists[name] = edits
		}
	}
	return d, next
}

func diffByHash[T any](base []Hash, items []T) (Edits[T], []Hash) {
	next := make([]Hash, len(items))
	for i := range items {
		next[i] = HashOf(&items[i])
	}
	return DiffFunc(base, next, func(i int) T { return items[i] }), next
}

// Apply returns the changed set, without the lists that no model names. It does not modify base.
func (d Desired) Apply(base Set) (Set, error) {
	s := Set{Registries: d.Registries, Lists: map[string][]string{}}
	errs := make([]error, 3)
	s.Models, errs[0] = d.Models.Apply(base.Models)
	s.Unfinished, errs[1] = d.Unfinished.Apply(base.Unfinished)
	s.PodImages, errs[2] = d.PodImages.Apply(base.PodImages)
	for _, m := range slices.Concat(s.Models, s.Unfinished) {
		if _, done := s.Lists[m.List]; !done && m.List != "" {
			nodes, err := d.Lists[m.List].Apply(base.Lists[m.List])
			s.Lists[m.List], errs = nodes, append(errs, err)
		}
	}
	return s, errors.Join(errs...)
}
