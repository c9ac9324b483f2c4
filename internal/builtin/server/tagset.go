package server

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// noteTag is called for a tag that was read or reserved. It may be unlisted and unrecorded: the
// hub reads the tags of all its models, also those that an earlier release has written.
func (s *Server) noteTag(ctx context.Context, repository, tag string) {
	if !s.seen.add(repository, tag) {
		return
	}
	// If its image is damaged, the repair gives it recorded links. They must not look unused.
	if err := s.layout.rememberTag(context.WithoutCancel(ctx), repository, tag); err != nil {
		s.cfg.Log.WarnContext(ctx, "cannot record a tag", "model", repository+":"+tag, "error", err)
	}
}

// tagSet has tags of several repositories. The zero value is empty.
type tagSet struct {
	mu sync.Mutex
	in map[string]map[string]bool // by repository
}

func (s *tagSet) add(repository, tag string) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.in == nil {
		s.in = map[string]map[string]bool{}
	}
	if s.in[repository] == nil {
		s.in[repository] = map[string]bool{}
	}
	isNew = !s.in[repository][tag]
	s.in[repository][tag] = true
	return isNew
}

func (s *tagSet) remove(repository string, tags []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, tag := range tags {
		delete(s.in[repository], tag)
	}
	if len(s.in[repository]) == 0 {
		delete(s.in, repository)
	}
}

func (s *tagSet) of(repository string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.in[repository]))
}

func (s *tagSet) repositories() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.in))
}
