package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/builtin/bucket"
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

// Run collects garbage until ctx ends, or until it returns bucket.ErrReplaced.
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
			if err := s.layout.checkOwner(ctx); errors.Is(err, bucket.ErrReplaced) {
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
	if len(names) == 0 && (!s.hasLooseBlobs || s.collectFailed.Load()) {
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

// collect deletes what no tag leads to in the named repositories, unless they have a reservation. It
// returns the size of the deleted blobs. Links go before their blobs, so a repository never has a
// blob without its content, even after a crash.
func (s *Server) collect(ctx context.Context, names []string) (freed int64, failed error) {
	spared := s.reservations.repositories()
	for _, name := range names {
		if spared[name] {
			s.noteChange(name)
		} else if err := s.unlinkGarbage(ctx, name); err != nil { // this repository keeps its blobs
			s.noteChange(name)
			failed = errors.Join(failed, fmt.Errorf("repository %s: %w", name, err))
		}
	}
	if !s.hasLooseBlobs {
		return 0, failed
	}
	freed, err := s.layout.deleteBlobs(ctx)
	s.hasLooseBlobs = err != nil
	return freed, errors.Join(failed, err)
}

// unlinkGarbage removes from a repository its unfinished uploads, and the links that no tag leads to.
func (s *Server) unlinkGarbage(ctx context.Context, repository string) error {
	l := s.layout
	wanted, staleTags, err := l.mark(ctx, repository)
	if err != nil {
		return err
	}
	links, err := l.links(ctx, l.in(repository, layersDir), l.in(repository, revisionsDir))
	if err != nil {
		return err
	}
	maps.DeleteFunc(links, func(_ string, d digest.Digest) bool { return wanted[d] })
	s.hasLooseBlobs = s.hasLooseBlobs || len(links) > 0 || len(wanted) == 0
	// In reverse order, _manifests comes before _layers: a manifest must not outlast its layers.
	unwanted := slices.Sorted(maps.Keys(links))
	slices.Reverse(unwanted)
	garbage := slices.Concat(staleTags, unwanted, []string{l.in(repository, uploadsDir)})
	if len(wanted) == 0 && l.bucket == nil { // only a volume has empty folders
		garbage = append(garbage, l.in(repository, manifestsDir), l.in(repository, layersDir))
	}
	for _, folder := range garbage {
		if err := l.files.Delete(ctx, folder); unlessMissing(err) != nil {
			return err
		}
	}
	if left, err := l.files.List(ctx, l.in(repository, "")); err == nil && len(left) == 0 {
		return l.files.Delete(ctx, l.in(repository, ""))
	}
	return nil
}

// referrersTag matches the tags of signatures and other referrers. They name the digest of their subject.
var referrersTag = regexp.MustCompile(`^sha256-([0-9a-f]{64})(\.[a-z]+)?$`)

// mark returns everything that the tags of a repository lead to, apart from the tags in without. staleTags are the
// folders of broken tags, and of tags that refer to an image that is gone.
func (l layout) mark(ctx context.Context, repository string, without ...string) (wanted map[digest.Digest]bool, staleTags []string, err error) {
	tags, err := l.tags(ctx, repository)
	if err != nil {
		return nil, nil, err
	}
	for _, tag := range without {
		delete(tags, path.Join(l.in(repository, tagsDir), tag))
	}
	m := &marking{layout: l, repository: repository, wanted: map[digest.Digest]bool{}, read: map[digest.Digest]bool{}}
	for more := true; more; { // a referrer can have referrers
		more = false
		for folder, d := range tags {
			subject := subjectOf(path.Base(folder))
			if d == "" || subject != "" && !m.wanted[subject] {
				continue
			}
			if err := m.addManifest(ctx, d); err != nil {
				return nil, nil, err
			}
			delete(tags, folder)
			more = true
		}
	}
	return m.wanted, slices.Collect(maps.Keys(tags)), nil
}

// marking is one call of mark.
type marking struct {
	layout     layout
	repository string
	wanted     map[digest.Digest]bool
	read       map[digest.Digest]bool // manifests; another one may list the same content as a blob
}

// addManifest marks a manifest or index, and all that it lists.
func (m *marking) addManifest(ctx context.Context, root digest.Digest) error {
	for todo := []digest.Digest{root}; len(todo) > 0; todo = todo[1:] {
		d := todo[0]
		if m.read[d] || d.Validate() != nil {
			continue
		}
		m.read[d], m.wanted[d] = true, true
		link := path.Join(m.layout.in(m.repository, revisionsDir), string(d.Algorithm()), d.Encoded(), "link")
		if _, err := m.layout.files.GetContent(ctx, link); err != nil {
			if d == root || !isMissing(err) { // its layers must not look like garbage
				return fmt.Errorf("manifest %s has a tag: %w", d, err)
			}
			continue // not a manifest of this repository, so it may have any size
		}
		raw, err := m.layout.files.GetContent(ctx, m.layout.blob(d))
		if err != nil {
			return err
		}
		var listed struct {
			Config            ocispec.Descriptor
			Layers, Manifests []ocispec.Descriptor
		}
		if err := json.Unmarshal(raw, &listed); err != nil {
			return fmt.Errorf("manifest %s: %w", d, err)
		}
		for _, blob := range append(listed.Layers, listed.Config) {
			if blob.Digest != "" {
				m.wanted[blob.Digest] = true
			}
		}
		for _, child := range listed.Manifests {
			todo = append(todo, child.Digest)
		}
	}
	return nil
}

// deleteBlobs deletes the blobs that are not linked, and returns their size. It lists all files.
func (l layout) deleteBlobs(ctx context.Context) (freed int64, err error) {
	links, err := l.links(ctx, repositoriesDir)
	if err != nil {
		return 0, err
	}
	linked := map[digest.Digest]bool{}
	for _, d := range links {
		linked[d] = true
	}
	folders, err := l.below(ctx, blobsDir, 3)
	if err != nil {
		return 0, err
	}
	for _, folder := range folders {
		algorithm := digest.Algorithm(path.Base(path.Dir(path.Dir(folder))))
		if linked[digest.NewDigestFromEncoded(algorithm, path.Base(folder))] {
			continue
		}
		size, _ := l.sizeOf(ctx, folder) // only for the log
		if err := l.files.Delete(ctx, folder); unlessMissing(err) != nil {
			return freed, err
		}
		freed += size
	}
	return freed, nil
}
