package gossip

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// livePeers is a copy of memberlist's list of live nodes. memberlist changes the nodes in its own list under a lock
// that we cannot take, but it reports each change while it holds that lock.
type livePeers struct {
	mu     sync.Mutex
	byName map[string]livePeer
	// left has the peers that have left, and when. memberlist keeps them for a while, too.
	left map[string]time.Time
}

// livePeer is a live peer as it was last reported.
type livePeer struct {
	Peer
	addr    string // for gossip
	version int64  // of its inventory, as it has announced it
}

// forgottenAfter is the time after which memberlist has certainly forgotten a peer that has left. memberlist probes one
// peer per second, so by then it has probed all of them.
const forgottenAfter = maxPeers * time.Second

// admit reports whether a peer with this name is accepted. Everyone who has the gossip's key can invent names, and each
// name takes memory on every node.
func (l *livePeers) admit(name string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, isLive := l.byName[name]
	_, hasLeft := l.left[name]
	if isLive || hasLeft || len(l.byName)+len(l.left) < maxPeers {
		return true
	}
	maps.DeleteFunc(l.left, func(_ string, at time.Time) bool { return now.Sub(at) > forgottenAfter })
	return len(l.byName)+len(l.left) < maxPeers
}

// update adds a peer, or replaces what is known about it.
func (l *livePeers) update(n *memberlist.Node) {
	m, err := parseMetadata(n.Meta)
	if err != nil {
		return // NotifyAlive has kept it out
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byName == nil {
		l.byName = map[string]livePeer{}
	}
	delete(l.left, n.Name)
	l.byName[n.Name] = livePeer{m.peer(n.Name), n.Address(), m.Version}
}

func (l *livePeers) remove(name string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.left == nil {
		l.left = map[string]time.Time{}
	}
	delete(l.byName, name)
	l.left[name] = now
}

// announcedVersion returns the inventory version that a live peer has announced. ok is false if there is no such peer.
func (l *livePeers) announcedVersion(name string) (version int64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, ok := l.byName[name]
	return p.version, ok
}

func (l *livePeers) all() []livePeer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.byName))
}
