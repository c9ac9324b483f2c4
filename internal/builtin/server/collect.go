package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
)

// distribution has a garbage collector, but it needs a stopped registry, and deletes the layers of interrupted uploads.

const (
	// collectInterval is how soon space is freed after a deletion.
	collectInterval = time.Second
	// tidyInterval is how often old reservations are removed, and a failed collection is repeated.
	tidyInterval = 10 * time.Minute
)

// Run collects garbage until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	tick := time.NewTicker(collectInterval)
	defer tick.Stop()
	tidy := time.NewTicker(tidyInterval)
	defer tidy.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			s.collectIfDue()
		case now := <-tidy.C:
			s.tidy(now)
		}
	}
}

// tidy ends old reservations, and requests a collection if there were any, or if the last one has failed.
func (s *Server) tidy(now time.Time) {
	expired, err := s.reservations.expire(now)
	if err != nil {
		s.cfg.Log.Error("cannot remove an old reservation", "error", err)
	}
	if expired || s.collectFailed.Load() {
		s.noteGarbage()
	}
}

// noteGarbage requests a collection.
func (s *Server) noteGarbage() { s.hasGarbage.Store(true) }

// collectIfDue collects garbage if there may be some. It does nothing while a request links something: waiting for the
// lock would let one slow client stop all others.
func (s *Server) collectIfDue() {
	if !s.hasGarbage.Load() || !s.links.TryLock() {
		return
	}
	defer s.links.Unlock()
	s.hasGarbage.Store(false)
	freed, err := s.layout.collect(s.reservations.repositories())
	s.collectFailed.Store(err != nil)
	if err != nil {
		s.cfg.Log.Error("cannot free all space of deleted images", "error", err)
	}
	if freed > 0 {
		s.cfg.Log.Info("freed the space of deleted images", "bytes", freed)
	}
}

// collect deletes what no tag leads to, except in the spared repositories. It returns the size of the deleted blobs.
// Links go before their blobs, so a repository never has a blob without its content, even after a crash.
func (l layout) collect(spared map[string]bool) (freed int64, err error) {
	names, err := l.repositories()
	if err != nil {
		return 0, err
	}
	var failed error
	linked := map[digest.Digest]bool{}
	for _, name := range names {
		if !spared[name] {
			if err := l.unlinkGarbage(name); err != nil { // this repository keeps its blobs
				failed = errors.Join(failed, fmt.Errorf("repository %s: %w", name, err))
			}
		}
		links, err := l.linksOf(name)
		if err != nil {
			return 0, errors.Join(failed, err)
		}
		for _, d := range links {
			linked[d] = true
		}
	}
	freed, err = l.deleteBlobs(linked)
	return freed, errors.Join(failed, err)
}

// linksOf returns the manifests and blobs of a repository, by the folders of their links.
func (l layout) linksOf(repository string) (map[string]digest.Digest, error) {
	links, err := readLinks(l.in(repository, layersDir), 2, "link")
	if err != nil {
		return nil, err
	}
	revisions, err := readLinks(l.in(repository, revisionsDir), 2, "link")
	maps.Copy(links, revisions)
	return links, err
}

// unlinkGarbage removes from a repository its unfinished uploads, and the links that no tag leads to.
func (l layout) unlinkGarbage(repository string) error {
	wanted, staleTags, err := l.mark(repository)
	if err != nil {
		return err
	}
	links, err := l.linksOf(repository)
	if err != nil {
		return err
	}
	maps.DeleteFunc(links, func(_ string, d digest.Digest) bool { return wanted[d] })
	// In reverse order, _manifests comes before _layers: a manifest must not outlast its layers.
	unwanted := slices.Sorted(maps.Keys(links))
	slices.Reverse(unwanted)
	garbage := slices.Concat(staleTags, unwanted, []string{l.in(repository, uploadsDir)})
	if len(wanted) == 0 {
		garbage = append(garbage, l.in(repository, manifestsDir), l.in(repository, layersDir))
	}
	for _, folder := range garbage {
		if err := os.RemoveAll(folder); err != nil {
			return err
		}
	}
	disk.RemoveMade(l.in(repository, ""), 1) // if it is empty
	return nil
}

// referrersTag matches the tags of signatures and other referrers. They name the digest of their subject.
var referrersTag = regexp.MustCompile(`^sha256-([0-9a-f]{64})(\.[a-z]+)?$`)

// mark returns everything that the tags of a repository lead to, apart from the tags in without. staleTags are the
// folders of broken tags, and of tags that refer to an image that is gone.
func (l layout) mark(repository string, without ...string) (wanted map[digest.Digest]bool, staleTags []string, err error) {
	tags, err := readLinks(l.in(repository, tagsDir), 1, currentLink)
	if err != nil {
		return nil, nil, err
	}
	for _, tag := range without {
		delete(tags, filepath.Join(l.in(repository, tagsDir), tag))
	}
	m := &marking{layout: l, repository: repository, wanted: map[digest.Digest]bool{}, read: map[digest.Digest]bool{}}
	for more := true; more; { // a referrer can have referrers
		more = false
		for folder, d := range tags {
			subject := subjectOf(filepath.Base(folder))
			if d == "" || subject != "" && !m.wanted[subject] {
				continue
			}
			if err := m.addManifest(d); err != nil {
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
func (m *marking) addManifest(root digest.Digest) error {
	for todo := []digest.Digest{root}; len(todo) > 0; todo = todo[1:] {
		d := todo[0]
		if m.read[d] || d.Validate() != nil {
			continue
		}
		m.read[d], m.wanted[d] = true, true
		link := filepath.Join(m.layout.in(m.repository, revisionsDir), string(d.Algorithm()), d.Encoded(), "link")
		if _, err := os.Stat(link); errors.Is(err, os.ErrNotExist) {
			if d == root { // its layers must not look like garbage
				return fmt.Errorf("manifest %s has a tag: %w", d, err)
			}
			continue // not a manifest of this repository, so it may have any size
		}
		raw, err := os.ReadFile(m.layout.blob(d))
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

// deleteBlobs deletes the blobs that are not linked, and returns their size.
func (l layout) deleteBlobs(linked map[digest.Digest]bool) (freed int64, err error) {
	folders, err := below(l.blobs(), 3)
	if err != nil {
		return 0, err
	}
	for _, folder := range folders {
		algorithm := digest.Algorithm(filepath.Base(filepath.Dir(filepath.Dir(folder))))
		if linked[digest.NewDigestFromEncoded(algorithm, filepath.Base(folder))] {
			continue
		}
		info, statErr := os.Stat(filepath.Join(folder, "data"))
		if err := os.RemoveAll(folder); err != nil {
			return freed, err
		}
		if statErr == nil {
			freed += info.Size()
		}
	}
	return freed, nil
}
