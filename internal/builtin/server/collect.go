package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
)

// distribution has a garbage collector, but it needs a stopped registry, and deletes the layers of interrupted uploads.

const (
	// collectInterval is how soon space is freed after a deletion.
	collectInterval = time.Second
	// tidyInterval is how often old reservations are removed, and a failed collection is repeated.
	tidyInterval = 10 * time.Minute
	// ownerInterval is how soon a registry ends after another one has taken its bucket.
	ownerInterval = 10 * time.Second
	// recheckStep is how many repositories of earlier runs a collection checks in a bucket.
	// Thousands at once would stop the uploads for minutes.
	recheckStep = 2
)

// Run collects garbage until ctx ends, or until it returns bucketstore.ErrReplaced.
func (s *Server) Run(ctx context.Context) error {
	tick := time.NewTicker(collectInterval)
	defer tick.Stop()
	tidy := time.NewTicker(tidyInterval)
	defer tidy.Stop()
	owner := time.NewTicker(ownerInterval)
	defer owner.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			s.collectIfDue(ctx)
		case now := <-tidy.C:
			s.tidy(ctx, now)
		case <-owner.C:
			if err := s.layout.checkOwner(ctx); errors.Is(err, bucketstore.ErrReplaced) {
				return err
			}
		}
	}
}

// tidy ends old reservations, and requests a collection if there were any, or if the last one has failed.
func (s *Server) tidy(ctx context.Context, now time.Time) {
	expired, err := s.reservations.expire(ctx, now)
	if err != nil {
		s.cfg.Log.Error("cannot remove an old reservation", "error", err)
	}
	if expired || s.collectFailed.Load() {
		s.noteGarbage()
	}
}

// noteGarbage requests a collection.
func (s *Server) noteGarbage() { s.hasGarbage.Store(true) }

// noteChange lets the next collection look at a repository.
func (s *Server) noteChange(repository string) { s.changed.Store(repository, nil) }

// collectIfDue collects garbage if there may be some. It does nothing while a request links something: waiting for the
// lock would let one slow client stop all others.
func (s *Server) collectIfDue(ctx context.Context) {
	if !s.links.TryLock() {
		return
	}
	defer s.links.Unlock()
	names := s.takeDueRepositories()
	areBlobsDue := s.hasLooseBlobs && !s.collectFailed.Load()
	if len(names) == 0 && !areBlobsDue {
		return
	}
	freed, err := s.collect(ctx, names)
	if err != nil {
		s.collectFailed.Store(true)
		s.cfg.Log.Error("cannot free all space of deleted images", "error", err)
	}
	if freed > 0 {
		s.cfg.Log.Info("freed the space of deleted images", "bytes", freed)
	}
}

// takeDueRepositories returns the repositories that may have garbage; s.links is locked.
func (s *Server) takeDueRepositories() []string {
	names := slices.Clone(s.unchecked)
	if s.layout.bucket != nil {
		names = names[:min(recheckStep, len(names))]
	}
	s.unchecked = s.unchecked[len(names):]
	if s.hasGarbage.Swap(false) {
		s.collectFailed.Store(false)
		for name := range s.changed.Range {
			s.changed.Delete(name)
			names = append(names, name.(string))
		}
	}
	return names
}

// collect deletes the garbage of the named repositories, and returns the size of the deleted blobs.
// Links go before their blobs, so a repository never has a blob without its content, even after a
// crash.
func (s *Server) collect(ctx context.Context, names []string) (freed int64, failed error) {
	for _, name := range names {
		err := s.collectRepository(ctx, name)
		if err == nil {
			continue
		}
		s.noteChange(name) // this repository keeps its blobs
		if !errors.Is(err, errReserved) {
			failed = errors.Join(failed, fmt.Errorf("repository %s: %w", name, err))
		}
	}
	isCountDue := s.kept.changed && len(s.unchecked) == 0
	if !s.hasLooseBlobs && !isCountDue {
		return 0, failed
	}
	freed, err := s.collectBlobs(ctx)
	s.hasLooseBlobs = err != nil
	return freed, errors.Join(failed, err)
}

// collectRepository deletes the garbage of a repository for which there is evidence.
func (s *Server) collectRepository(ctx context.Context, name string) error {
	found, err := s.findGarbage(ctx, name)
	if err != nil {
		return err
	}
	s.kept.set(name, found.unproven)
	// A failed upload can leave a blob that never had a link.
	isAbandoned := len(found.wanted) == 0 && found.unproven.isEmpty()
	if len(found.proven.links) > 0 || isAbandoned {
		s.hasLooseBlobs = true
	}
	if err := s.layout.deleteGarbage(ctx, name, found.proven); err != nil {
		return err
	}
	s.seen.remove(name, found.proven.tags)
	if isAbandoned {
		return s.layout.deleteEmptyFolders(ctx, name)
	}
	return nil
}

// collectBlobs deletes the blobs that have no link, and returns their size. It also counts what
// stays for lack of evidence. It lists all files.
func (s *Server) collectBlobs(ctx context.Context) (freed int64, err error) {
	proven, unproven, err := s.layout.findLooseBlobs(ctx, linksOf(s.kept.in))
	if err != nil {
		return 0, err
	}
	for _, d := range proven {
		folder := s.layout.blobFolder(d)
		size, _ := s.layout.sizeOf(ctx, folder) // only for the log
		if err := s.layout.files.Delete(ctx, folder); unlessMissing(err) != nil {
			return freed, err
		}
		freed += size
	}
	s.countKept(ctx, unproven)
	return freed, nil
}
