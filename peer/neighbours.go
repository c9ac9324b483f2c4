package peer

import (
	"context"
	"crypto/tls"
	"maps"
	"net/http"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/peer/internal/room"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/internal/vouch"
	"github.com/shoal-project/shoal/tracker/wire"
)

// NeighboursPath is the prefix of the paths of Peer.NeighboursHandler. ID is a wire.ImageID.
//
//	GET /v1/images/ID                  index, manifest, config and file table, as JSON
//	GET /v1/images/ID/hashes/DIGEST    the hash layer of one of the image's layers
//	GET /v1/images/ID/signatures       the signatures that the node has verified, as JSON
const NeighboursPath = vouch.Path

// Neighbours says how a node reaches the other nodes of its cluster. While no mirror answers, they vouch for the models
// that they have (docs/adr/0016). With the zero value, the node does not ask them.
type Neighbours struct {
	// Find returns the HOST:PORT at which other peers serve their NeighboursHandler, for those peers whose SwarmKeys
	// contain key. The nearest ones come first.
	Find func(ctx context.Context, key string) []string
	// TLS is the client side of mutual TLS with other nodes. nil means plain HTTP.
	TLS *tls.Config
	// Identify returns who sent a request (certs.From). nil means that identities are not checked.
	Identify func(*http.Request) (certs.Identity, bool)
	// Cluster returns the cluster in the node's certificate. nil means that there is none.
	Cluster func() string
}

// NeighboursHandler answers the requests below NeighboursPath: only those of this cluster's nodes, and only for
// images of the desired set.
func (p *Peer) NeighboursHandler() http.Handler { return p.offers.Handler() }

// offersChanged tells other peers that SwarmKeys returns other keys.
func (p *Peer) offersChanged() {
	if p.cfg.Finder != nil && p.cfg.Neighbours.Find != nil {
		p.cfg.Finder.SwarmsChanged()
	}
}

// loadVerdicts reads the verdicts of the last run. Without a tracker, Config.Models are the desired set.
func (p *Peer) loadVerdicts() {
	var err error
	if p.verdicts, err = state.LoadVerdicts(p.saved); err != nil {
		p.log.Warn("cannot read which models the node may hand on to its neighbours", "error", err)
	}
	if p.cfg.Tracker == nil {
		var ids []string
		for _, m := range p.cfg.Models {
			ids = append(ids, wire.ImageID(m.Reference))
		}
		p.noteDesiredImages(p.verdicts.SetDesired(ids))
	}
}

// noteDesiredImages takes the results of verdicts.SetDesired.
func (p *Peer) noteDesiredImages(changed bool, err error) {
	if err != nil {
		p.log.Warn("cannot save for a restart which images the cluster has", "error", err)
	}
	if changed {
		p.offersChanged()
	}
}

// lendFor is how long a node stays in the swarms of a model after a neighbour has asked for it, or has last got a piece.
const lendFor = 5 * time.Minute

// loan keeps a task running for a model that a neighbour needs. Without a task, the node is in no swarm: for example
// after the last Pod that used the model has ended.
type loan struct {
	until time.Time
	sent  int64 // bytes that the node had sent of the model at the last check
}

// lend makes the node send the pieces of a model to its neighbours.
func (p *Peer) lend(reference string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loans[reference] = loan{until: time.Now().Add(lendFor), sent: p.loans[reference].sent}
	p.notifyVolumesChanged()
}

// endLoans ends the loans that no neighbour has used for lendFor. p.mu is held.
func (p *Peer) endLoans(now time.Time) {
	for _, t := range p.tasks {
		l, lent := p.loans[t.model.Reference]
		if !lent || t.model.key() != loanDemand(t.model.Reference).key() {
			continue
		}
		if sent := t.layers.Traffic().Sent; sent != l.sent {
			p.loans[t.model.Reference] = loan{until: now.Add(lendFor), sent: sent}
		}
	}
	maps.DeleteFunc(p.loans, func(_ string, l loan) bool { return now.After(l.until) })
}

// loanDemand returns the demand of a loan. It has the priority of a volume, because a Pod on another node waits for it.
func loanDemand(reference string) (d demand) {
	d.Reference, d.Priority = reference, room.AwaitedPriority
	return d
}
