package transfer

import (
	"context"
	"fmt"
	"time"

	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// PeerFinder finds other peers without a tracker. cmd/shoal implements it with package gossip.
type PeerFinder interface {
	// FindPeers returns the live peers in the swarm with this key ("<sha256 hex>-<root hex>"), the nearest ones first,
	// without this node. Each session calls it twice a second. It returns within about two seconds.
	FindPeers(ctx context.Context, key string) []wire.Peer
	// SwarmsChanged is called when the node has joined or left a swarm.
	SwarmsChanged()
}

const (
	// shareDelay is how long a node is in a swarm before it takes its share. Within this time, gossip tells the other
	// nodes of the swarm about it. Otherwise their shares would overlap.
	shareDelay = 2 * time.Second
	// findPeersBusy and findPeersIdle are the intervals between two calls of PeerFinder, before and after the blob is
	// complete.
	findPeersBusy, findPeersIdle = 500 * time.Millisecond, 5 * time.Second
)

// announcer is the swarm.Leaser of one session. It announces to the tracker. If the tracker is lost, or refuses the
// swarm, it tells the session to share the pieces with the peers that PeerFinder finds. One goroutine uses it.
type announcer struct {
	cfg     Config
	contact *trackerContact
	batcher *batcher
	key     wire.Key
	keyText string
	size    int64
	blob    *batchedBlob

	created time.Time
	found   []wire.Peer // the last answer of PeerFinder
	foundAt time.Time
	warned  bool // the tracker has refused the last announce
	// idleInterval is the tracker's interval if it knows that the blob is complete, and 0 otherwise.
	idleInterval time.Duration
}

func newAnnouncer(b *batcher, key wire.Key, size int64) *announcer {
	return &announcer{
		cfg: b.cfg, contact: b.contact, batcher: b, key: key, keyText: key.String(), size: size,
		blob:    &batchedBlob{CompleteBlob: wire.CompleteBlob{Key: key.String(), Size: size}},
		created: time.Now(),
	}
}

// Announce implements swarm.Leaser.
func (a *announcer) Announce(ctx context.Context, r swarm.Report) (swarm.Reply, error) {
	if a.cfg.Tracker != nil {
		reply, err := a.announceToTracker(ctx, r)
		if err == nil || r.Left || !isRefusal(err) && !a.contact.isLost() {
			return reply, err
		}
	}
	reply := swarm.Reply{Share: true, Interval: findPeersBusy}
	if r.Complete {
		reply.Interval = findPeersIdle
	}
	if a.cfg.Finder != nil && !r.Left {
		isKnown := time.Since(a.created) > shareDelay
		reply.Peers = a.findPeers(ctx)
		reply.Share = isKnown && len(reply.Peers) >= a.cfg.Slack.Sharers
	}
	return reply, ctx.Err()
}

// findPeers asks the PeerFinder, unless it has just answered. A session announces after each piece, and a peer that
// does not answer delays the PeerFinder.
func (a *announcer) findPeers(ctx context.Context) []wire.Peer {
	if time.Since(a.foundAt) >= findPeersBusy {
		a.found = a.cfg.Finder.FindPeers(ctx, a.keyText)
		a.foundAt = time.Now()
	}
	return a.found
}

func (a *announcer) announceToTracker(ctx context.Context, r swarm.Report) (swarm.Reply, error) {
	reply, err := a.send(ctx, r)
	if isRefusal(err) && !a.warned {
		a.contact.log.Warn("the tracker refuses a swarm: the node continues without leases", "digest", a.key.Digest, "error", err)
	}
	a.warned = isRefusal(err)
	if err != nil {
		return swarm.Reply{}, fmt.Errorf("tracker: %w", err)
	}
	interval := reply.Interval()
	a.idleInterval = 0
	if r.Complete && interval > 0 {
		a.idleInterval, interval = interval, a.batcher.untilNext(interval)
	}
	return swarm.Reply{Leases: reply.Leases, Retry: reply.Retry(), Interval: interval, Peers: reply.Peers}, nil
}

// send sends a report at once if it has news, and otherwise with those of the node's other blobs.
func (a *announcer) send(ctx context.Context, r swarm.Report) (reply wire.AnnounceReply, err error) {
	isIdle := r.Complete && !r.Left && len(r.Open) == 0
	a.batcher.setListed(a.blob, isIdle)
	if a.idleInterval > 0 && isIdle {
		batched, err := a.batcher.announce(ctx, a.blob, a.idleInterval)
		if err != nil {
			return reply, err
		}
		if batched != nil {
			return *batched, nil
		}
	}
	err = a.contact.call(ctx, func(ctx context.Context) (err error) {
		reply, err = a.cfg.Tracker.Announce(ctx, a.key, wire.Announce{
			Node: a.cfg.Name, Addr: a.cfg.Swarm.Addr(), Zone: a.cfg.zone(), Rack: a.cfg.Rack, Size: a.size,
			Have: r.Have, Complete: r.Complete, Open: r.Open, Stuck: r.Stuck, Doubts: r.Doubts, OnlyOwnZone: r.OnlyOwnZone,
			Want: r.Want, WantImports: r.WantImports, Run: r.Run, ImportRun: r.ImportRun, Left: r.Left,
		})
		return err
	})
	return reply, err
}
