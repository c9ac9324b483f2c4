package store

import (
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
)

// ModelInfo describes an available model.
type ModelInfo struct {
	Name   string
	Digest digest.Digest // of the image manifest
	Path   string        // folder with the model's files
	Layers []Key
	Size   int64     // of all layers, in bytes
	Used   time.Time // when it became available, or was unpinned
	Owners []string  // who has pinned it, sorted
}

// Models returns the available models, the least recently used first.
func (s *Store) Models() []ModelInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]ModelInfo, 0, len(s.models))
	for _, r := range s.models {
		info := ModelInfo{
			Name: r.Name, Digest: r.Digest, Path: s.ModelDir(r.Digest), Layers: slices.Clone(r.Layers),
			Used: r.lastUsed, Owners: slices.Sorted(maps.Keys(s.pins[r.Digest])),
		}
		for _, key := range r.Layers {
			if e := s.blobs[key]; e != nil {
				info.Size += e.size
			}
		}
		all = append(all, info)
	}
	slices.SortFunc(all, func(a, b ModelInfo) int { return a.Used.Compare(b.Used) })
	return all
}
