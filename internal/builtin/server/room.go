package server

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
)

// This file tells the hub what a collection would free if some tags were gone. If in doubt, it counts less.

// maxQuestion is enough for 50,000 images.
const maxQuestion = 16 << 20

// serveRoom answers builtin.Client.AskForRoom.
func (s *Server) serveRoom(w http.ResponseWriter, r *http.Request) error {
	var question builtin.RoomQuestion
	err := json.NewDecoder(io.LimitReader(r.Body, maxQuestion)).Decode(&question)
	isInvalid := func(image builtin.Tags) bool {
		return orasregistry.Reference{Repository: image.Repository}.ValidateRepository() != nil
	}
	if err != nil || r.Method != http.MethodPost || slices.ContainsFunc(question.Images, isInvalid) {
		return &refusal{http.StatusBadRequest, "UNSUPPORTED", "POST the refused upload, and the images that could go, as JSON"}
	}
	s.collectIfDue(context.WithoutCancel(r.Context()))
	answer, err := s.measureRoom(r.Context(), question)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(answer) // an error means that the client is gone
	return nil
}

func (s *Server) measureRoom(ctx context.Context, question builtin.RoomQuestion) (answer builtin.RoomAnswer, err error) {
	s.links.RLock()
	defer s.links.RUnlock()
	// Deleted images that were not collected yet would make the hub give up further ones.
	if s.hasGarbage.Load() {
		return answer, &refusal{http.StatusServiceUnavailable, "UNAVAILABLE", "deleted images are still being collected"}
	}
	answer.Lacks, err = s.reservations.lacks(ctx, reservationKey{question.Repository, question.Tag})
	if err != nil || answer.Lacks == 0 || len(question.Images) == 0 {
		return answer, err
	}
	found := release{holders: map[digest.Digest][]int{}, links: map[string]bool{}}
	byRepository := map[string]map[int][]string{}
	for i, image := range question.Images {
		if byRepository[image.Repository] == nil {
			byRepository[image.Repository] = map[int][]string{}
		}
		byRepository[image.Repository][i] = image.Tags
	}
	for repository, images := range byRepository {
		if err := s.addRelease(ctx, found, repository, images); err != nil {
			return answer, fmt.Errorf("repository %s: %w", repository, err)
		}
	}
	answer.Shares, err = s.layout.sharesOf(ctx, found)
	return answer, err
}

// release is what only the images of a question keep in their repositories.
type release struct {
	// holders are the images that have a blob.
	holders map[digest.Digest][]int
	// links are the folders of the links that would go with them.
	links map[string]bool
}

// addRelease adds the images of one repository, which are given by their tags.
func (s *Server) addRelease(ctx context.Context, to release, repository string, images map[int][]string) error {
	if s.reservations.has(repository) { // see errReserved
		return nil
	}
	l := s.layout
	tags, err := l.tags(ctx, repository, s.seen.of(repository)...)
	if err != nil {
		return err
	}
	staying, marked := maps.Clone(tags), map[int]*marking{}
	for i, own := range images {
		ofImage := map[string]digest.Digest{}
		for _, tag := range own {
			ofImage[tag] = tags[tag]
			delete(staying, tag)
		}
		marked[i] = l.newMarking(repository)
		if _, err := marked[i].addTags(ctx, ofImage); err != nil {
			return err
		}
	}
	stays := l.newMarking(repository)
	if _, err := stays.addTags(ctx, staying); err != nil {
		return err
	}
	isLost := func(m *marking) bool { return m.lost != nil } // the collector then leaves the repository alone
	if isLost(stays) || slices.ContainsFunc(slices.Collect(maps.Values(marked)), isLost) {
		return nil
	}
	for i, m := range marked {
		for d := range m.blobs {
			if !stays.wanted[d] {
				to.holders[d] = append(to.holders[d], i)
				to.links[l.link(repository, layersDir, d)] = true
			}
		}
	}
	return nil
}

// sharesOf sums the blobs that would lose all of their links, by their holders. It lists all files.
func (l layout) sharesOf(ctx context.Context, r release) ([]builtin.Share, error) {
	links, err := l.links(ctx, repositoriesDir)
	if err != nil {
		return nil, err
	}
	for folder, d := range links {
		if r.holders[d] == nil {
			continue
		}
		evidence, err := l.evidence(ctx, folder)
		if err != nil {
			return nil, err
		}
		if !r.links[folder] || evidence != bucketstore.Recorded {
			delete(r.holders, d)
		}
	}
	shares := map[string]builtin.Share{}
	for d, holders := range r.holders {
		size, err := l.sizeOf(ctx, l.blobFolder(d))
		if err != nil {
			return nil, err
		}
		slices.Sort(holders)
		key := fmt.Sprint(holders)
		shares[key] = builtin.Share{Images: holders, Bytes: shares[key].Bytes + size}
	}
	return slices.Collect(maps.Values(shares)), nil
}
