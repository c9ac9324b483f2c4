package transfer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/shoal-project/shoal/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// PeerFinder finds other peers without a tracker. cmd/shoal implements it with package gossip.
type PeerFinder interface {
	// FindPeers returns the live peers in the swarm with this key ("<sha256 hex>-<root hex>"), the nearest ones first,
	// without this node. It is called at every step of a session, and returns within about two seconds.
	FindPeers(ctx context.Context, key string) []wire.Peer
	// SwarmsChanged is called when the node has joined or left a swarm.
	SwarmsChanged()
}

const (
	// If the tracker has not answered for trackerLost, the node continues without it. A restart of the tracker takes
	// less time.
	trackerLost = 3 * time.Second
	// trackerRetry is how often an announcer tries a lost tracker, unless another call of the node has reached it.
	trackerRetry = 10 * time.Second
	// shareDelay is how long a node that never had a tracker waits before it takes its share of a blob. The delay lets
	// peers that start at the same time discover each other. Otherwise their shares would overlap.
	shareDelay = 2 * time.Second
	// findPeersBusy and findPeersIdle are the intervals between two calls of PeerFinder, before and after the blob is
	// complete.
	findPeersBusy, findPeersIdle = 500 * time.Millisecond, 5 * time.Second
)

var (
	errNoTracker     = errors.New("the node has neither a tracker nor gossip")
	errTrackerSilent = errors.New("the tracker accepts connections, but does not answer")
)

// announcer is the swarm.Leaser of one session. It announces to the tracker. While the tracker is lost, it tells the
// session to share the pieces with the peers that PeerFinder finds. One goroutine uses it.
type announcer struct {
	cfg     Config
	contact *trackerContact
	key     wire.Key
	size    int64

	created   time.Time
	lostSince time.Time // when announces began to fail; zero if the last one was answered
	triedAt   time.Time // the last announce
	lastErr   error     // why the tracker is lost
}

func newAnnouncer(cfg Config, contact *trackerContact, key wire.Key, size int64) *announcer {
	return &announcer{cfg: cfg, contact: contact, key: key, size: size, created: time.Now(), lastErr: errTrackerSilent}
}

// Announce implements swarm.Leaser.
func (a *announcer) Announce(ctx context.Context, r swarm.Report) (swarm.Reply, error) {
	err := errNoTracker
	if a.cfg.Tracker != nil {
		if now := time.Now(); a.shouldTryTracker(now) {
			reply, err := a.announceToTracker(ctx, r)
			if err == nil {
				return reply, nil
			}
			a.lastErr = err
			if a.lostSince.IsZero() {
				a.lostSince = now
			}
		}
		err = a.lastErr
		if time.Since(a.lostSince) <= trackerLost {
			return swarm.Reply{}, err
		}
	}
	if a.cfg.Finder == nil {
		return swarm.Reply{}, err
	}
	reply := swarm.Reply{
		Peers:    a.cfg.Finder.FindPeers(ctx, a.key.String()),
		Share:    a.cfg.Tracker != nil || time.Since(a.created) > shareDelay,
		Interval: findPeersBusy,
	}
	if r.Complete {
		reply.Interval = findPeersIdle
	}
	return reply, ctx.Err()
}

// shouldTryTracker reports whether the tracker is worth trying: it is not lost, another call has reached it, or
// trackerRetry has elapsed. Without this check, a tracker that is down would delay every step of the session.
func (a *announcer) shouldTryTracker(now time.Time) bool {
	lost := !a.lostSince.IsZero() && now.Sub(a.lostSince) > trackerLost
	return (!lost || a.contact.answeredSince(a.triedAt) || now.Sub(a.triedAt) > trackerRetry) && a.contact.mayWait(now)
}

func (a *announcer) announceToTracker(ctx context.Context, r swarm.Report) (swarm.Reply, error) {
	a.triedAt = time.Now()
	reply, err := a.cfg.Tracker.Announce(ctx, a.key, wire.Announce{
		Node: a.cfg.Name, Addr: a.cfg.Swarm.Addr(), Zone: a.cfg.Zone, Rack: a.cfg.Rack, Size: a.size,
		Have: r.Have, Complete: r.Complete, Open: r.Open, Stuck: r.Stuck, Doubts: r.Doubts, OnlyOwnZone: r.OnlyOwnZone,
		Want: r.Want, WantImports: r.WantImports, Left: r.Left,
	})
	if err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			a.contact.timedOut()
		}
		return swarm.Reply{}, fmt.Errorf("tracker: %w", err)
	}
	a.lostSince = time.Time{}
	a.contact.answered()
	return swarm.Reply{Leases: reply.Leases, Retry: reply.Retry(), Interval: reply.Interval(), Peers: reply.Peers}, nil
}

// trackerContact remembers when the tracker last answered any call of the node. All announcers share it.
type trackerContact struct {
	mu          sync.Mutex
	answeredAt  time.Time
	silentSince time.Time // when an announce last timed out, or mayWait last allowed another try; zero if the tracker has answered since
}

func (c *trackerContact) answered() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answeredAt, c.silentSince = time.Now(), time.Time{}
}

func (c *trackerContact) answeredSince(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.answeredAt.After(t)
}

// timedOut notes that the tracker has accepted an announce, and has not answered it.
func (c *trackerContact) timedOut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.silentSince = time.Now()
}

// mayWait reports whether an announcer may wait for the tracker's answer. While the tracker is silent, it returns true
// only once every 10 s (trackerRetry).
func (c *trackerContact) mayWait(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.silentSince.IsZero() {
		return true
	}
	if now.Sub(c.silentSince) <= trackerRetry {
		return false
	}
	c.silentSince = now
	return true
}
