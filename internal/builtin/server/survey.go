package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

// survey has all images that can be found, and the unproven garbage beside them. A person decides
// on it, so it searches harder for tags than the collector does.
type survey struct {
	images   []taggedImage
	unproven map[string]garbage       // by repository
	links    map[string]digest.Digest // those in unproven
	blobs    []digest.Digest

	wanted map[digest.Digest]bool
	// spared are the repositories that may need each of their links.
	spared []string
}

type taggedImage struct {
	repository, tag string
	digest          digest.Digest
	isListed        bool
}

// String returns REPOSITORY:TAG.
func (i taggedImage) String() string { return i.repository + ":" + i.tag }

// survey reads all repositories; s.links is held.
func (s *Server) survey(ctx context.Context) (*survey, error) {
	listed, err := s.layout.repositories(ctx)
	if err != nil {
		return nil, err
	}
	byFolder, err := s.layout.repositoriesByFolder(ctx)
	if err != nil {
		return nil, err
	}
	listed = append(listed, byFolder...)
	names := slices.Concat(listed, s.seen.repositories())
	slices.Sort(names)

	all := &survey{unproven: map[string]garbage{}, wanted: map[digest.Digest]bool{}}
	var mu sync.Mutex
	err = concurrent.Each(ctx, slices.Compact(names), parallelChecks, func(ctx context.Context, name string) error {
		images, err := s.findImages(ctx, name, slices.Contains(listed, name))
		if err != nil {
			return fmt.Errorf("repository %s: %w", name, err)
		}
		found, err := s.findGarbage(ctx, name)
		isSpared := errors.Is(err, errReserved) || errors.Is(err, errLostManifest)
		if err != nil && !isSpared {
			return fmt.Errorf("repository %s: %w", name, err)
		}
		images = slices.DeleteFunc(images, func(image taggedImage) bool { // signatures without their image
			return !isSpared && !found.wanted[image.digest]
		})
		mu.Lock()
		defer mu.Unlock()
		all.images = append(all.images, images...)
		maps.Copy(all.wanted, found.wanted)
		if isSpared {
			all.spared = append(all.spared, name)
		} else if !found.unproven.isEmpty() {
			all.unproven[name] = found.unproven
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all.images, func(a, b taggedImage) int { return strings.Compare(a.String(), b.String()) })
	all.links = linksOf(all.unproven)
	return all, all.addBlobs(ctx, s.layout)
}

// repositoriesByFolder is repositories with a list of each folder. Such lists are short, and
// SeaweedFS 4.18 loses keys where the pages of a long one meet (seaweedfs/seaweedfs#10280).
func (l layout) repositoriesByFolder(ctx context.Context) (names []string, err error) {
	var mu sync.Mutex
	for level := []string{repositoriesDir}; len(level) > 0 && l.bucket != nil; {
		var next []string
		err := concurrent.Each(ctx, level, parallelChecks, func(ctx context.Context, folder string) error {
			entries, err := l.files.List(ctx, folder)
			mu.Lock()
			defer mu.Unlock()
			for _, entry := range entries {
				if path.Dir(entry) != folder || strings.HasSuffix(entry, "/") {
					continue // an object that only stands for the folder
				}
				if !strings.HasPrefix(path.Base(entry), "_") {
					next = append(next, entry)
				} else if name, ok := strings.CutPrefix(folder, repositoriesDir+"/"); ok {
					names = append(names, name)
				}
			}
			return unlessMissing(err)
		})
		if err != nil {
			return nil, err
		}
		level = next
	}
	return slices.Compact(names), nil
}

// findImages returns the tags of a repository, and notes them. It also tries the names
// that usually stand beside each tag.
func (s *Server) findImages(ctx context.Context, repository string, isListed bool) (images []taggedImage, err error) {
	l := s.layout
	tags, err := l.tags(ctx, repository, s.seen.of(repository)...)
	if err != nil {
		return nil, err
	}
	for todo := slices.Collect(maps.Keys(tags)); len(todo) > 0; todo = todo[1:] {
		for _, tag := range relatedTags(todo[0], tags[todo[0]]) {
			if _, isRead := tags[tag]; isRead {
				continue
			}
			if tags[tag], err = l.readTag(ctx, repository, tag); err != nil {
				return nil, err
			}
			todo = append(todo, tag)
		}
	}
	listed, err := l.listTags(ctx, repository)
	if err != nil {
		return nil, err
	}
	for tag, d := range tags {
		if d != "" {
			s.noteTag(ctx, repository, tag)
			images = append(images, taggedImage{repository, tag, d, isListed && slices.Contains(listed, tag)})
		}
	}
	return images, nil
}

// relatedTags returns the tags that a version can have if its tag names d.
func relatedTags(tag string, d digest.Digest) []string {
	if d == "" || subjectOf(tag) != "" {
		return nil
	}
	version := strings.TrimSuffix(tag, modelPackSuffix)
	return []string{version, version + modelPackSuffix, sigformat.Tag(d), sigformat.ListTag(d)}
}

// addBlobs sets s.blobs. The list of links may be short, so it also asks manifests and records,
// and looks up the links of spared repositories.
func (s *survey) addBlobs(ctx context.Context, l layout) error {
	if l.bucket == nil {
		return nil
	}
	_, unproven, err := l.findLooseBlobs(ctx, s.links)
	if err != nil {
		return err
	}
	for _, d := range unproven {
		isNeeded, err := s.needs(ctx, l, d)
		if err != nil {
			return err
		}
		if !isNeeded {
			s.blobs = append(s.blobs, d)
		}
	}
	return nil
}

// needs reports whether a blob has a user that outlasts the deletion of s.links.
func (s *survey) needs(ctx context.Context, l layout, d digest.Digest) (bool, error) {
	if s.wanted[d] {
		return true, nil
	}
	links, err := l.bucket.RecordedLinks(ctx, d)
	if err != nil {
		return true, err
	}
	for _, repository := range s.spared {
		links = append(links, l.link(repository, layersDir, d), l.link(repository, revisionsDir, d))
	}
	for _, folder := range links {
		if _, goesToo := s.links[folder]; goesToo {
			continue
		}
		if exists, err := l.hasLink(ctx, folder); exists || err != nil {
			return true, err
		}
	}
	return false, nil
}

// unlisted returns builtin.Report.Unlisted.
func (s *survey) unlisted() (names []string) {
	for _, image := range s.images {
		if !image.isListed {
			names = append(names, image.String())
		}
	}
	return names
}
