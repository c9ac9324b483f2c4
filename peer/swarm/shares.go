package swarm

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/shoal-project/shoal/internal/rendezvous"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// connectTime is how long a node waits for connections to its peers before it takes its share. Until it is
	// connected, it does not know which pieces they have.
	connectTime = 2 * time.Second
	// takeOverAfter is how long a node without leases waits for the shares of others while nothing arrives.
	takeOverAfter = 10 * time.Second
)

// shares divides the pieces among the nodes while nobody gives leases (Reply.Share). A rendezvous hash assigns each
// piece to one node. Two nodes that know each other never own the same piece, whichever other nodes they know.
type shares struct {
	began  time.Time
	busyAt time.Time // when the node last fetched its own share
	// silent are the addresses of peers that have not delivered their shares. They own no pieces.
	silent map[string]bool
	// stalledAt is when peers were last found silent. Offers do not count until a block has arrived after this time.
	stalledAt time.Time
}

// fetchOwnShare fetches the node's share of the pieces that no peer offers.
func (c *coordinator) fetchOwnShare(ctx context.Context, now time.Time, peers []wire.Peer) {
	if c.verifier.isComplete() {
		return
	}
	if c.shares == nil {
		c.shares = &shares{began: now, busyAt: now, silent: map[string]bool{}}
	}
	own, others := c.client.Addr(), c.sharers(peers)
	if now.Sub(c.shares.began) < connectTime && len(c.s.connectedAddrs()) < min(len(others), MaxDialled) {
		return
	}
	if len(c.mirror.open) > 0 || now.Before(c.pausedUntil) {
		c.shares.busyAt = now
	}
	lastBlock := c.s.lastBlockAt()
	isStalled := now.Sub(c.shares.busyAt) > takeOverAfter && now.Sub(lastBlock) > takeOverAfter
	if isStalled && c.s.mayBlame(now) {
		c.dropSilentOwners(now, own, others)
		others = c.sharers(peers)
	}
	trustOffers := !c.shares.stalledAt.After(lastBlock)
	all := append(others, own)
	free, _ := c.wantedLeases(now)
	run := c.windowOf(&c.mirror, now).Run
	var pieces []int
	for i := 0; i < len(c.torrent.Pieces) && len(pieces) < free*run; i++ {
		if c.offers.mayLease(i) && (!trustOffers || !c.offers.isOffered(i)) && c.ownerOf(i, all) == own {
			pieces = append(pieces, i)
		}
	}
	for some := range slices.Chunk(pieces, run) {
		c.beginLease(ctx, &openLease{pieces: some}, now)
		c.shares.busyAt = now
	}
}

// sharers returns the addresses of the other nodes that own pieces. If the Leaser names none, these are the peers of
// its earlier replies.
func (c *coordinator) sharers(peers []wire.Peer) (addrs []string) {
	for _, p := range peers {
		addrs = append(addrs, p.Addr)
	}
	if len(addrs) == 0 {
		for _, addr := range c.known {
			addrs = append(addrs, addr)
		}
	}
	return slices.DeleteFunc(addrs, func(addr string) bool { return c.shares.silent[addr] })
}

// dropSilentOwners takes the shares away from the peers that own missing pieces. Peers that have delivered their
// shares stay, so that they divide the rest among themselves.
func (c *coordinator) dropSilentOwners(now time.Time, own string, others []string) {
	all := append(others, own)
	for i := range c.torrent.Pieces {
		if !c.storage.Have(i) {
			c.shares.silent[c.ownerOf(i, all)] = true
		}
	}
	delete(c.shares.silent, own)
	c.shares.stalledAt, c.shares.busyAt = now, now
	if len(others) > 0 {
		c.log.Warn("peers do not deliver their shares: the node takes them over", "peers", len(c.shares.silent))
	}
}

func (c *coordinator) ownerOf(piece int, addrs []string) string {
	return rendezvous.Owner(strconv.Itoa(piece)+"/"+c.torrent.Digest.Encoded(), addrs)
}
