package access

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// A node may read the finished layers of its cluster's unfinished models (wire.Desired.Unfinished). As with an image,
// upstream has to give them to the model's account. None of this is saved for a restart, because it only saves time.

// unfinishedModel names the file table of an unfinished model.
type unfinishedModel struct {
	cluster string
	repo    upstreams.Repository
	account upstreams.Account
	table   digest.Digest
}

// tableBlobs are the blobs that a file table lists.
type tableBlobs struct {
	reading sync.Mutex // nodes ask at the same time, and one of them reads the table
	listed  map[digest.Digest]bool
}

// setUnfinished replaces the unfinished models.
func (c *Checker) setUnfinished(models []wire.DesiredModel, now time.Time) {
	all := map[unfinishedModel]*tableBlobs{}
	for _, m := range models {
		ref, err := registry.ParseReference(m.Reference)
		if err != nil || ref.ValidateReferenceAsDigest() != nil {
			continue
		}
		repo := upstreams.Repository{Upstream: ref.Registry, Name: ref.Repository}
		all[unfinishedModel{m.Cluster, repo, c.AccountOf(m, now), digest.Digest(ref.Reference)}] = &tableBlobs{}
	}
	d := &c.desired
	d.mu.Lock()
	defer d.mu.Unlock()
	for m, known := range d.unfinished {
		if all[m] != nil {
			all[m] = known
		}
	}
	if !maps.Equal(all, d.unfinished) {
		d.unfinished = all
		d.version++
	}
}

// accountForModel is accountForDesired, and also allows the blobs of unfinished models.
func (c *Checker) accountForModel(ctx context.Context, who Caller, repo upstreams.Repository,
	target pullapi.Target,
) (*upstreams.Account, error) {
	allowed, err := c.accountForDesired(ctx, who, repo, target)
	d, isDigest := target.Digest()
	if allowed != nil || target.Kind != pullapi.Blobs || !isDigest {
		return allowed, err
	}
	c.desired.mu.RLock()
	all := c.desired.unfinished
	c.desired.mu.RUnlock()
	for m, blobs := range all {
		if m.cluster != who.Cluster || m.repo != repo.As("") {
			continue
		}
		if d == m.table || c.tableLists(ctx, m, blobs, d) {
			return &m.account, nil
		}
	}
	return nil, err
}

// tableLists reports whether d is a layer of an unfinished model, or the hash layer of one. A table that cannot be read
// lists nothing: the node has met that error before, when it asked for the table itself.
func (c *Checker) tableLists(ctx context.Context, m unfinishedModel, blobs *tableBlobs, d digest.Digest) bool {
	blobs.reading.Lock()
	defer blobs.reading.Unlock()
	if blobs.listed == nil {
		layers, err := c.ReadTable(ctx, m.repo.As(m.account), m.table, model.MaxUnfinishedTable)
		if err != nil || len(layers) == 0 {
			return false
		}
		blobs.listed = map[digest.Digest]bool{}
		for _, l := range layers {
			blobs.listed[l.Digest], blobs.listed[l.Hashes] = true, true
		}
	}
	return blobs.listed[d]
}
