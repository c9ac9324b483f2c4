package peer

import (
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file is the side of a node that has a model while no mirror answers. vouched.go is the side of the node that
// needs the model.

// lendFor is how long a node stays in the swarms of a model after a neighbour has asked for it, or has last got a piece.
const lendFor = 5 * time.Minute

// offer is a model that the node hands on to its neighbours.
type offer struct {
	reference string
	layers    []store.Key
}

// offers returns the available models that every node of the cluster may have, by wire.ImageID.
func (p *Peer) offers() map[string]offer {
	layers := map[digest.Digest][]store.Key{}
	for _, m := range p.cfg.Store.Models() {
		layers[m.Digest] = m.Layers
	}
	all := map[string]offer{}
	for id, one := range p.verdicts.Allowed() {
		if keys, available := layers[one.Manifest]; available {
			all[id] = offer{one.Reference, keys}
		}
	}
	return all
}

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

// NeighboursHandler answers the requests below NeighboursPath. The metadata of an image names its pieces roots, which
// admit a node to its swarms. So it goes only to nodes of this cluster, and only for images of the desired set.
func (p *Peer) NeighboursHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET "+NeighboursPath+"{id}", p.serveOffer(func(r *http.Request, _ offer) (*os.File, error) {
		return p.saved.OpenVoucher(r.PathValue("id"))
	}))
	mux.Handle("GET "+NeighboursPath+"{id}/hashes/{digest}", p.serveOffer(p.openHashLayer))
	return mux
}

// serveOffer checks who asks for which image, and then sends the file that open returns.
func (p *Peer) serveOffer(open func(*http.Request, offer) (*os.File, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if n := p.cfg.Neighbours; n.Identify != nil {
			if id, known := n.Identify(r); !known || !n.isNeighbour(id) {
				http.Error(w, "models are only for the nodes of this cluster: ask the mirror", http.StatusForbidden)
				return
			}
		}
		offered, ok := p.offers()[r.PathValue("id")]
		if !ok || p.saved.Dir == "" {
			http.Error(w, "this node does not vouch for the image: ask the mirror", http.StatusNotFound)
			return
		}
		file, err := open(r, offered)
		if err != nil {
			p.log.Warn("cannot hand a model on to a neighbour", "reference", offered.reference, "error", err)
			http.Error(w, "this node does not have it: ask another one", http.StatusNotFound)
			return
		}
		defer file.Close()
		p.lend(offered.reference)
		w.Header().Set("Content-Type", "application/octet-stream")
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(neighbourTimeout)) // every real connection has one
		_, _ = io.Copy(w, file)                                                              // the neighbour verifies what arrives
	}
}

func (p *Peer) openHashLayer(r *http.Request, offered offer) (*os.File, error) {
	i := slices.IndexFunc(offered.layers, func(key store.Key) bool { return key.Digest.String() == r.PathValue("digest") })
	if i < 0 {
		return nil, store.ErrNotFound
	}
	blob, err := p.cfg.Store.OpenBlob(r.Context(), offered.layers[i])
	if err != nil {
		return nil, err
	}
	file, err := blob.OpenHashLayer()
	if closeErr := blob.Close(); closeErr != nil { // the hash layer is right nevertheless
		p.log.Error("cannot close a blob", "digest", offered.layers[i].Digest, "error", closeErr)
	}
	return file, err
}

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
		var sent int64
		for _, layer := range t.openLayers() {
			sent += layer.Stats().Sent
		}
		if sent != l.sent {
			p.loans[t.model.Reference] = loan{until: now.Add(lendFor), sent: sent}
		}
	}
	maps.DeleteFunc(p.loans, func(_ string, l loan) bool { return now.After(l.until) })
}

// loanDemand returns the demand of a loan. It has the priority of a volume, because a Pod on another node waits for it.
func loanDemand(reference string) (d demand) {
	d.Reference, d.Priority = reference, awaitedPriority
	return d
}
