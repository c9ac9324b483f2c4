package gossip

import (
	"context"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
)

// twinWatch finds another peer with the name of this node. Gossip alone cannot tell it from this node's last run at
// another address, so the other one is asked.
type twinWatch struct {
	rumoured atomic.Pointer[Peer]
	proven   atomic.Pointer[Peer]
}

func (w *twinWatch) noteRumour(n *memberlist.Node) {
	if m, err := parseMetadata(n.Meta); err == nil {
		w.rumoured.Store(new(m.peer(n.Name)))
	}
}

// askTwin asks the peer that is said to have this node's name, or was found to have it.
func (g *Gossip) askTwin(ctx context.Context) {
	for _, p := range []*Peer{g.twin.proven.Load(), g.twin.rumoured.Swap(nil)} {
		if p != nil && g.isTwin(ctx, *p) {
			g.twin.proven.Store(p)
			return
		}
	}
	g.twin.proven.Store(nil)
}

func (g *Gossip) isTwin(ctx context.Context, p Peer) bool {
	before := g.version.Load()
	inv, err := g.requestInventory(ctx, p)
	isThisNode := inv.version >= before && inv.version <= g.version.Load() // an earlier address may still lead here
	return err == nil && !isThisNode
}

// Twin returns the IP:port at which another live peer with this node's name exchanges pieces, or "" if there is none.
func (g *Gossip) Twin() string {
	if p := g.twin.proven.Load(); p != nil {
		return p.Swarm
	}
	return ""
}
