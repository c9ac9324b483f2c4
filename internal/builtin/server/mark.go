package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// referrersTag matches the tags of signatures and other referrers. They name the digest of their subject.
var referrersTag = regexp.MustCompile(`^sha256-([0-9a-f]{64})(\.[a-z]+)?$`)

// errLostManifest means that nobody can tell which layers an image has.
var errLostManifest = errors.New("a manifest is missing or damaged")

// marking collects everything that some tags of a repository lead to. It uses no list.
type marking struct {
	layout     layout
	repository string
	wanted     map[digest.Digest]bool
	manifests  map[digest.Digest]bool  // another one may list the same content as a blob
	blobs      map[digest.Digest]int64 // layers and configs, with their sizes
	// lost wraps errLostManifest if the marking is incomplete.
	lost error
}

func (l layout) newMarking(repository string) *marking {
	return &marking{
		layout: l, repository: repository, wanted: map[digest.Digest]bool{},
		manifests: map[digest.Digest]bool{}, blobs: map[digest.Digest]int64{},
	}
}

// addTags marks what tags lead to. It leaves out, and returns, the tags that do not exist and the
// referrers of unmarked manifests.
func (m *marking) addTags(ctx context.Context, tags map[string]digest.Digest) (map[string]digest.Digest, error) {
	left := maps.Clone(tags)
	for more := true; more; { // a referrer can have referrers
		more = false
		for tag, d := range left {
			subject := subjectOf(tag)
			lacksSubject := subject != "" && !m.wanted[subject]
			if d == "" || lacksSubject {
				continue
			}
			if err := m.addManifest(ctx, d); err != nil {
				return nil, fmt.Errorf("tag %s: %w", tag, err)
			}
			delete(left, tag)
			more = true
		}
	}
	return left, nil
}

// addManifest marks a manifest or index, and all that it lists.
func (m *marking) addManifest(ctx context.Context, root digest.Digest) error {
	for todo := []digest.Digest{root}; len(todo) > 0; todo = todo[1:] {
		d := todo[0]
		if m.manifests[d] || d.Validate() != nil {
			continue
		}
		m.manifests[d], m.wanted[d] = true, true
		listed, err := m.readManifest(ctx, d)
		if errors.Is(err, errLostManifest) {
			m.lost = err
			continue
		}
		if err != nil {
			return err
		}
		for _, blob := range append(listed.Layers, listed.Config) {
			if blob.Digest.Validate() == nil {
				m.wanted[blob.Digest], m.blobs[blob.Digest] = true, blob.Size
			}
		}
		for _, child := range listed.Manifests {
			todo = append(todo, child.Digest)
		}
	}
	return nil
}

// manifest is a manifest or an index.
type manifest struct {
	Config            ocispec.Descriptor
	Layers, Manifests []ocispec.Descriptor
}

func (m *marking) readManifest(ctx context.Context, d digest.Digest) (listed manifest, err error) {
	lost := fmt.Errorf("%w: %s", errLostManifest, d)
	// Without this link, d may be a blob of any size, or belong to another repository.
	isManifest, err := m.layout.hasLink(ctx, m.layout.link(m.repository, revisionsDir, d))
	if err != nil {
		return listed, err
	}
	if !isManifest {
		return listed, lost
	}
	raw, err := m.layout.files.GetContent(ctx, m.layout.blob(d))
	if unlessMissing(err) != nil {
		return listed, err
	}
	if d.Algorithm().FromBytes(raw) != d || json.Unmarshal(raw, &listed) != nil {
		return listed, lost
	}
	return listed, nil
}
