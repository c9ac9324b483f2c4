package server

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
)

// This file decides what may be deleted. A list only proposes candidates, or saves one by showing
// its user. The decision is that of layout.evidence (ADR 41).

// garbage is a part of a repository that no known tag needs.
type garbage struct {
	tags    []string
	links   map[string]digest.Digest // by their folders
	uploads []string                 // folders
}

func (g garbage) isEmpty() bool { return len(g.tags)+len(g.links)+len(g.uploads) == 0 }

// findings are the result of findGarbage.
type findings struct {
	wanted map[digest.Digest]bool
	// A tag that is not known may need the unproven garbage.
	proven, unproven garbage
	// signed has the signatures among it, with their images.
	signed map[digest.Digest]bool
}

// errReserved means that a repository has no garbage, because a running upload may need anything.
var errReserved = errors.New("it has a reservation")

// findGarbage sorts the content of a repository, and deletes none of it; s.links is held.
func (s *Server) findGarbage(ctx context.Context, repository string) (findings, error) {
	if s.reservations.has(repository) {
		return findings{}, errReserved
	}
	l := s.layout
	tags, err := l.tags(ctx, repository, s.seen.of(repository)...)
	if err != nil {
		return findings{}, err
	}
	m := l.newMarking(repository)
	otherTags, err := m.addTags(ctx, tags)
	if err != nil {
		return findings{}, err
	}
	if m.lost != nil { // its layers would look like garbage
		return findings{}, m.lost
	}
	recorded, err := l.contents(ctx, repository)
	if err != nil {
		return findings{}, err
	}
	found := findings{
		wanted:   m.wanted,
		proven:   garbage{links: map[string]digest.Digest{}},
		unproven: garbage{links: map[string]digest.Digest{}},
	}
	if err := found.addTags(ctx, l, repository, otherTags); err != nil {
		return findings{}, err
	}
	if err := found.addLinks(ctx, l, repository, recorded.Manifests); err != nil {
		return findings{}, err
	}
	if err := found.addUploads(ctx, l, repository); err != nil {
		return findings{}, err
	}
	if found.proven.isEmpty() && found.unproven.isEmpty() {
		return found, nil
	}
	if err := s.reservations.lookUp(ctx, repository, recorded.Tags, time.Now()); err != nil {
		return findings{}, err
	}
	if s.reservations.has(repository) {
		return findings{}, errReserved
	}
	return found, nil
}

// addTags adds the tags that marking.addTags has left out. A signature is as unproven as its
// image, and so is all that it lists.
func (f *findings) addTags(ctx context.Context, l layout, repository string, tags map[string]digest.Digest) error {
	m := l.newMarking(repository)
	for tag, d := range tags {
		if d == "" {
			continue
		}
		subject := subjectOf(tag)
		evidence, err := l.evidence(ctx, l.link(repository, revisionsDir, subject))
		if err != nil {
			return err
		}
		if mayHaveUnknownTag := evidence != bucketstore.Recorded; mayHaveUnknownTag {
			m.wanted[subject] = true
		}
	}
	stale, err := m.addTags(ctx, tags)
	if err != nil {
		return err
	}
	f.signed = m.wanted
	for tag := range tags {
		if _, isStale := stale[tag]; isStale {
			f.proven.tags = append(f.proven.tags, tag)
		} else {
			f.unproven.tags = append(f.unproven.tags, tag)
		}
	}
	return nil
}

// addLinks adds the links that are not wanted. It also considers the recorded manifests: if one
// outlasted its layers, a client that finds it would not send them again.
func (f *findings) addLinks(ctx context.Context, l layout, repository string, manifests []digest.Digest) error {
	links, err := l.links(ctx, l.in(repository, layersDir), l.in(repository, revisionsDir))
	if err != nil {
		return err
	}
	for _, d := range manifests {
		links[l.link(repository, revisionsDir, d)] = d
	}
	for _, folder := range slices.Sorted(maps.Keys(links)) {
		d := links[folder]
		if f.wanted[d] {
			continue
		}
		to, err := f.placeFor(ctx, l, folder)
		if err != nil {
			return err
		}
		if f.signed[d] {
			to = &f.unproven
		}
		to.links[folder] = d
	}
	return nil
}

func (f *findings) addUploads(ctx context.Context, l layout, repository string) error {
	folders, err := l.dataFolders(ctx, l.in(repository, uploadsDir), 1)
	if err != nil {
		return err
	}
	for _, folder := range folders {
		to, err := f.placeFor(ctx, l, folder)
		if err != nil {
			return err
		}
		to.uploads = append(to.uploads, folder)
	}
	return nil
}

// placeFor returns where an unwanted link or upload belongs.
func (f *findings) placeFor(ctx context.Context, l layout, folder string) (*garbage, error) {
	evidence, err := l.evidence(ctx, folder)
	if allTagsAreKnown := evidence == bucketstore.Recorded; allTagsAreKnown {
		return &f.proven, err
	}
	return &f.unproven, err
}

// findLooseBlobs returns the blobs that are proven to have no link, and those that have no listed
// link besides keptLinks. It lists all files.
func (l layout) findLooseBlobs(ctx context.Context, keptLinks map[string]digest.Digest) (proven, unproven []digest.Digest, err error) {
	links, err := l.links(ctx, repositoriesDir)
	if err != nil {
		return nil, nil, err
	}
	isUsed, hasKeptLink := map[digest.Digest]bool{}, map[digest.Digest]bool{}
	for folder, d := range links {
		if _, isKept := keptLinks[folder]; !isKept {
			isUsed[d] = true
		}
	}
	for _, d := range keptLinks {
		hasKeptLink[d] = true
	}
	folders, err := l.dataFolders(ctx, blobsDir, 3)
	if err != nil {
		return nil, nil, err
	}
	for _, folder := range folders {
		algorithm := digest.Algorithm(path.Base(path.Dir(path.Dir(folder))))
		d := digest.NewDigestFromEncoded(algorithm, path.Base(folder))
		if isUsed[d] || d.Validate() != nil {
			continue
		}
		if hasKeptLink[d] {
			unproven = append(unproven, d)
			continue
		}
		evidence, err := l.evidence(ctx, l.blobFolder(d))
		if err != nil {
			return nil, nil, err
		}
		if hasNoLink := evidence == bucketstore.Recorded; hasNoLink {
			proven = append(proven, d)
		} else if evidence != bucketstore.Linked {
			unproven = append(unproven, d)
		}
	}
	return proven, unproven, nil
}
