package peer

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/swarm"
)

// The controller packs a model from the files of its draft. This file says which of them it may read. It
// uses only the store and saved state, so a draft needs no task, also after a restart.

// wholeDrafts returns the cluster's drafts that are confirmed and available, by wire.ImageID.
func (p *Peer) wholeDrafts() map[string]state.ImageVerdict {
	whole, available := map[string]state.ImageVerdict{}, p.cfg.Store.Models()
	for id, one := range p.verdicts.Drafts() {
		if slices.ContainsFunc(available, func(m store.ModelInfo) bool { return m.Digest == one.Manifest }) {
			whole[id] = one
		}
	}
	return whole
}

// openDraftFile is a swarm.OpenDraftFile. The path only selects a layer of the draft's manifest.
func (p *Peer) openDraftFile(ctx context.Context, id, path string) (swarm.DraftFile, error) {
	whole, ok := p.wholeDrafts()[id]
	if !ok {
		return nil, errors.New("the node does not have the whole draft")
	}
	img, err := p.saved.Image(whole.Reference)
	if err != nil {
		return nil, err
	}
	sum, ok := img.Checksums()[path]
	if !ok || img.Ordinary == nil {
		return nil, errors.New("the draft has no such file")
	}
	file, err := p.cfg.Store.OpenVerified(ctx, digest.NewDigestFromEncoded(digest.SHA256, sum.SHA256))
	if err != nil {
		return nil, err
	}
	return file, nil
}
