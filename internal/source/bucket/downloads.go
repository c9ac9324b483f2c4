package bucket

import (
	"context"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// clientNotes are the objects that Hugging Face's client has left in a folder before it was uploaded:
// by that folder, and then by their paths below choice.HuggingFaceNotes.
type clientNotes map[string]map[string]Object

// add keeps an object if it is such a note. file is its path in the model.
func (n clientNotes) add(file string, o Object) {
	dir, note, ok := strings.Cut("/"+file, "/"+choice.HuggingFaceNotes+"/")
	if !ok {
		return
	}
	if dir = path.Clean("." + dir); n[dir] == nil {
		n[dir] = map[string]Object{}
	}
	n[dir][note] = o
}

func (s *Source) downloads(notes clientNotes) (all []choice.Download) {
	for _, dir := range slices.Sorted(maps.Keys(notes)) {
		open := func(ctx context.Context, note string) (io.ReadCloser, error) {
			return s.openObject(ctx, &s.cfg.Options, notes[dir][note], 0, (*remote.Options).OpenHead)
		}
		all = append(all, choice.Download{Dir: dir, Part: ".", Notes: slices.Sorted(maps.Keys(notes[dir])), Open: open})
	}
	return all
}
