package peer

import (
	"errors"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file decides where the link "latest" of a volume with a selector leads.

// newestFirst returns the folders of the models whose age is known.
func newestFirst(models []wire.DesiredModel) (folders []string) {
	ageOf := func(m wire.DesiredModel) selection.Age {
		return selection.Age{Created: time.Unix(0, m.ObjectCreated), Name: m.ObjectName}
	}
	byAge := func(a, b wire.DesiredModel) int { return selection.NewestFirst(ageOf(a), ageOf(b)) }
	for _, m := range slices.SortedFunc(slices.Values(models), byAge) {
		if m.ObjectCreated != 0 {
			folders = append(folders, m.ObjectName)
		}
	}
	return folders
}

// chooseLatest returns the folder for the link, which now leads to before. "" means no link.
func (s *selector) chooseLatest(before string, current map[string]bool, waits bool) string {
	if s.wanted[store.LatestLink] { // a model has that name
		return ""
	}
	for _, folder := range s.byAge {
		// After a restart, the folders become current one by one. The link must not go back meanwhile.
		if current[folder] || folder == before {
			return folder
		}
	}
	if waits || !s.answered { // a checkpoint can be deleted before the node has its successor
		return before
	}
	return ""
}

// moveLatest updates the link, and returns its folder. With "", the caller takes the link out.
func (s *selector) moveLatest(current, damaged map[string]bool, waits bool) (string, error) {
	before := s.folder.Latest()
	if damaged[before] {
		before = ""
	}
	latest := s.chooseLatest(before, current, waits)
	if latest != "" && s.folder.SetLatest(latest, s.label) != nil {
		// The error has a random name, and would make a new Event each time.
		return before, errors.New("the link latest cannot change, because the node's disk is full or fails")
	}
	return latest, nil
}
