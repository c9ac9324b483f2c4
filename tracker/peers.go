package tracker

import (
	"slices"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// peersInOtherRacks is how many of a node's peers are in other racks of its zone, if there are enough. With peers in its
	// own rack only, each rack would be a swarm of its own, and pieces that other racks fetched would never reach it. Pieces
	// from other zones arrive on leases (package lease).
	peersInOtherRacks = wire.MaxPeers / 5
	// resendPeers is how often an unchanged list is sent again, because a reply may have been lost.
	resendPeers = 10 * time.Second
)

// sentPeers is the list of peers that a participant received last.
type sentPeers struct {
	at         time.Time
	version    int      // of the swarm at that time
	hashes     []uint64 // of the names and addresses in the list
	incomplete bool     // a peer in the list lacked pieces
}

// changedPeers returns the peers of p, or nil if p already received this list. isNew means that p has received nothing from
// this tracker. Complete nodes need not know each other.
func (sw *swarm) changedPeers(p *participant, isNew bool, now time.Time) []wire.Peer {
	due := isNew || p.sent.at.IsZero() || now.Sub(p.sent.at) >= resendPeers
	needsNobody := p.peer.Complete && !p.sent.incomplete
	if (!due || needsNobody) && p.sent.version == sw.version {
		return nil
	}
	p.sent.version = sw.version
	if needsNobody && sw.counts.Complete == sw.counts.Nodes {
		return nil
	}
	near := choosePeers(p, sw.participants)
	incomplete := slices.ContainsFunc(near, func(n *participant) bool { return !n.peer.Complete })
	if needsNobody && !incomplete {
		return nil
	}
	hashes := make([]uint64, len(near))
	for i, n := range near {
		hashes[i] = n.hash ^ stringHash(n.peer.Addr)
	}
	if !due && !needsNobody && slices.Equal(hashes, p.sent.hashes) {
		return nil
	}
	p.sent.at, p.sent.hashes, p.sent.incomplete = now, hashes, incomplete
	peers := make([]wire.Peer, len(near))
	for i, n := range near {
		peers[i] = n.peer
	}
	return peers
}

// choosePeers returns the participants to which p should connect: at most wire.MaxPeers nodes of its zone, those in its rack
// first. Example: a node whose rack and zone are large gets 40 peers in its rack and 10 in other racks.
//
// Each node has its own order of equally near participants, so that not all nodes connect to the same fifty. The order is
// stable: a new participant changes only the lists in which it appears.
func choosePeers(p *participant, all map[string]*participant) []*participant {
	var rack, zone ranking
	for _, other := range all {
		switch rank := mix(p.hash, other.hash); {
		case other == p || other.peer.Zone != p.peer.Zone:
		case p.peer.Rack != "" && other.peer.Rack == p.peer.Rack:
			rack.add(rank, other)
		default:
			zone.add(rank, other)
		}
	}
	fromRack := min(len(rack), wire.MaxPeers-min(len(zone), peersInOtherRacks))
	chosen := make([]*participant, 0, wire.MaxPeers)
	for _, c := range rack[:fromRack] {
		chosen = append(chosen, c.participant)
	}
	for _, c := range zone[:min(len(zone), wire.MaxPeers-fromRack)] {
		chosen = append(chosen, c.participant)
	}
	return chosen
}

// ranking contains the participants with the lowest ranks in order, at most wire.MaxPeers.
type ranking []rankedParticipant

type rankedParticipant struct {
	rank        uint64
	participant *participant
}

func (r *ranking) add(rank uint64, p *participant) {
	full := len(*r) == wire.MaxPeers
	if full && rank >= (*r)[len(*r)-1].rank {
		return
	}
	if full {
		*r = (*r)[:len(*r)-1]
	}
	at, _ := slices.BinarySearchFunc(*r, rank, func(c rankedParticipant, rank uint64) int {
		if c.rank < rank {
			return -1
		}
		return 1
	})
	*r = slices.Insert(*r, at, rankedParticipant{rank, p})
}

// mix returns the rank of peer for node (the finalizer of splitmix64).
func mix(node, peer uint64) uint64 {
	x := node*0x9e3779b97f4a7c15 ^ peer
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// stringHash returns the 64-bit FNV-1a hash of s.
func stringHash(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}
