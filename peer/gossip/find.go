package gossip

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/certs"
)

const (
	// inventoryPath is the path at which Handler answers with the node's wireInventory.
	inventoryPath = "/v1/inventory"
	// maxStale is how many peers FindPeers asks because they have announced a newer inventory. In a large region,
	// memberlist's exchange of state delivers the remaining inventories.
	maxStale = 16
	// maxRelayed is how many peers FindPeers asks because their inventory came from another peer. This way, a forged
	// inventory does not last.
	maxRelayed = 2
	// askAtOnce is how many peers are asked at the same time.
	askAtOnce = 8
	// askTimeout limits a request.
	askTimeout = time.Second
	// askInterval is the minimum time between two requests to the same peer.
	askInterval = 500 * time.Millisecond
	// maxAnswer is the maximum size of an inventory in JSON, in bytes.
	maxAnswer = 12*maxInventory + 1024
)

func (g *Gossip) ownInventory() inventory {
	version := g.version.Load() // read first, so that the keys are never older than the version
	return newInventory(version, g.cfg.SwarmKeys())
}

// Handler answers other peers: GET /v1/inventory.
func (g *Gossip) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+inventoryPath, func(w http.ResponseWriter, r *http.Request) {
		if g.cfg.Identify != nil {
			if id, ok := g.cfg.Identify(r); !ok || (id.Role != certs.Node && id.Role != certs.Mirror && id.Role != certs.Controller) {
				http.Error(w, "inventories are for nodes, mirrors and controllers: show such a certificate", http.StatusForbidden)
				return
			}
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(g.ownInventory().wire(g.cfg.Name)) // this fails if the client has left
	})
	return mux
}

// FindPeers returns the live peers that take part in the swarm with this key, excluding this node. Those in the same
// rack come first, and then those in the same zone. It asks some of the peers whose inventory may be out of date, which
// takes at most about two seconds.
func (g *Gossip) FindPeers(ctx context.Context, key string) []Peer {
	var others, toAsk []Peer
	relayed := 0
	now := time.Now()
	for _, p := range g.peers.all() {
		if p.Name == g.cfg.Name {
			continue
		}
		others = append(others, p.Peer)
		version, own := g.others.version(p.Name)
		switch {
		case version < p.version && g.mayAsk(p.Name, now):
			toAsk = append(toAsk, p.Peer)
		case version >= p.version && !own && relayed < maxRelayed && g.mayAsk(p.Name, now):
			toAsk = append(toAsk, p.Peer)
			relayed++
		}
	}
	g.updateInventories(ctx, toAsk)
	swarm := prefixOf(key)
	found := slices.DeleteFunc(others, func(p Peer) bool { return !g.others.contains(p.Name, swarm) })
	slices.SortFunc(found, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(g.distance(a), g.distance(b)), cmp.Compare(a.Name, b.Name))
	})
	return found
}

// distance returns 0 for a peer in the same rack, 1 for one in the same zone, and 2 for any other.
func (g *Gossip) distance(p Peer) int {
	switch {
	case p.Zone != g.zone():
		return 2
	case p.Rack != g.cfg.Rack:
		return 1
	}
	return 0
}

// mayAsk reports whether the peer may be asked again: the last request to it was at least askInterval ago. If so, it
// records the new request.
func (g *Gossip) mayAsk(name string, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Sub(g.asked[name]) < askInterval {
		return false
	}
	if len(g.asked) > maxPeers {
		clear(g.asked)
	}
	g.asked[name] = now
	return true
}

// updateInventories asks at most maxStale of the peers for their inventories.
func (g *Gossip) updateInventories(ctx context.Context, peers []Peer) {
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	var group errgroup.Group
	group.SetLimit(askAtOnce)
	for _, p := range peers[:min(len(peers), maxStale)] {
		group.Go(func() error {
			inv, err := g.requestInventory(ctx, p)
			if err != nil {
				g.log.Debug("cannot ask a peer for its inventory", "peer", p.Name, "error", err)
				return nil
			}
			g.others.merge(p.Name, inv)
			return nil
		})
	}
	_ = group.Wait() // no function returns an error
}

func (g *Gossip) requestInventory(ctx context.Context, p Peer) (inventory, error) {
	scheme := "https"
	if g.cfg.TLS == nil {
		scheme = "http"
	}
	ctx, cancel := context.WithTimeout(ctx, g.client.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+p.API+inventoryPath, nil)
	if err != nil {
		return inventory{}, err
	}
	resp, err := g.client.Do(req)
	if err != nil {
		return inventory{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return inventory{}, fmt.Errorf("status %s", resp.Status)
	}
	if resp.TLS != nil && len(resp.TLS.PeerCertificates) > 0 {
		// The address came by gossip, so another node may answer there. It can speak only for its own name.
		id, err := certs.Of(resp.TLS.PeerCertificates[0])
		if err != nil || id.Qualify(id.Name) != p.Name {
			return inventory{}, fmt.Errorf("%s answers as %s, not as %s", p.API, id, p.Name)
		}
	}
	return parseAnswer(io.LimitReader(resp.Body, maxAnswer), p.Name)
}

func parseAnswer(r io.Reader, name string) (inventory, error) {
	var w wireInventory
	if err := json.NewDecoder(r).Decode(&w); err != nil {
		return inventory{}, err
	}
	if w.Name != name {
		return inventory{}, fmt.Errorf("the inventory is of %.100q", w.Name)
	}
	return w.parse()
}
