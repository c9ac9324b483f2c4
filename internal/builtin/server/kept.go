package server

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/words"
)

// kept is the unproven garbage that the collector has met. Server.links guards all but bytes.
type kept struct {
	in map[string]garbage // by repository
	// changed means that bytes is out of date.
	changed bool
	bytes   atomic.Int64
}

func (k *kept) set(repository string, g garbage) {
	before := k.in[repository]
	if maps.Equal(before.links, g.links) && slices.Equal(before.uploads, g.uploads) {
		return
	}
	k.changed = true
	if k.in[repository] = g; g.isEmpty() {
		delete(k.in, repository)
	}
}

// advice begins a list of ways to get room, or is "".
func (k *kept) advice() string {
	size := k.bytes.Load()
	if size == 0 {
		return ""
	}
	return "free " + words.Bytes(size) + " that seem unused (" + builtin.CheckCommand + "), "
}

// linksOf returns the links of several repositories.
func linksOf(all map[string]garbage) map[string]digest.Digest {
	links := map[string]digest.Digest{}
	for _, g := range all {
		maps.Copy(links, g.links)
	}
	return links
}

// countKept renews s.kept.bytes.
func (s *Server) countKept(ctx context.Context, blobs []digest.Digest) {
	var size int64
	for _, part := range s.layout.measureKept(ctx, s.kept.in, blobs) {
		size += part.Bytes
	}
	s.kept.changed = false
	if before := s.kept.bytes.Swap(size); size > before {
		s.cfg.Log.WarnContext(ctx, "keeping data that seems unused, because no record proves it",
			"bytes", size, "run", builtin.CheckCommand)
	}
}

// measureKept returns the sizes of unproven uploads and blobs.
func (l layout) measureKept(ctx context.Context, in map[string]garbage, blobs []digest.Digest) []builtin.KeptData {
	sizes, firstUser := map[string]int64{}, map[digest.Digest]string{}
	add := func(repository, folder string) {
		size, _ := l.sizeOf(ctx, folder) // only a bucket keeps something, and there it cannot fail
		sizes[repository] += size
	}
	for _, repository := range slices.Backward(slices.Sorted(maps.Keys(in))) {
		sizes[repository] = 0 // it may have only links to blobs that others use
		for _, d := range in[repository].links {
			firstUser[d] = repository
		}
		for _, folder := range in[repository].uploads {
			add(repository, folder)
		}
	}
	for _, d := range blobs {
		add(firstUser[d], l.blobFolder(d))
	}
	parts := []builtin.KeptData{}
	for _, repository := range slices.Sorted(maps.Keys(sizes)) {
		parts = append(parts, builtin.KeptData{Repository: repository, Bytes: sizes[repository]})
	}
	return parts
}
