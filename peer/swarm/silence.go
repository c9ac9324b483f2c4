package swarm

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// maxSilence limits how long a peer that rarely sends a block may pause before it is silent.
const maxSilence = 20 * time.Second

// Activity records when a peer sent its last block, and how long its recent pauses were. If many nodes share slow links, a
// peer may send a block only every few seconds. If all such peers were silent, the mirror would send everything.
type Activity struct {
	last  time.Time // the last block, or when the peer became known
	pause time.Duration
}

// NewActivity returns the Activity of a peer that becomes known now.
func NewActivity(now time.Time) Activity { return Activity{last: now} }

// AddBlock records a block. Each block reduces the weight of earlier pauses by an eighth.
func (a *Activity) AddBlock(now time.Time) {
	a.pause = max(min(now.Sub(a.last), maxSilence/4), a.pause-a.pause/8)
	a.last = now
}

// IsDoubtful reports whether the peer is silent: it has sent nothing for longer than its pauses
// explain. Example: a peer with pauses of 1 s is silent after 2 s + 4*1 s = 6 s.
func (a Activity) IsDoubtful(now time.Time) bool {
	return now.Sub(a.last) > min(SilentAfter+4*a.pause, maxSilence)
}

// Latest returns the more recent of two records about the same peer.
func (a Activity) Latest(other Activity) Activity {
	if other.last.After(a.last) {
		return other
	}
	return a
}

// peerActivity finds silent peers. A peer can claim pieces that it does not have, or be
// unreachable. The tracker leases a piece again if all of its holders in the zone are silent, so
// a mistake about a healthy peer costs little.
//
// Peers are identified by IP address, because a node also connects to others from the address at
// which it listens (Config.Listener). The zero value is usable.
type peerActivity struct {
	mu     sync.Mutex
	byHost map[string]Activity // of the peers in the last call of silentPeers
}

// addBlock records a block from a host, by BitTorrent or in a range.
func (p *peerActivity) addBlock(host string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if a, known := p.byHost[host]; known {
		a.AddBlock(now)
		p.byHost[host] = a
	}
}

// silentPeers returns the names of the peers that are silent, or whose hosts are banned. It forgets
// all hosts that are not in peers.
func (p *peerActivity) silentPeers(peers []wire.Peer, banned []string, now time.Time) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var names []string
	hosts := make(map[string]Activity, len(peers))
	for _, peer := range peers {
		host := hostOf(peer.Addr)
		a, known := p.byHost[host]
		if !known {
			a = NewActivity(now)
		}
		hosts[host] = a
		if a.IsDoubtful(now) || slices.Contains(banned, host) {
			names = append(names, peer.Node)
		}
	}
	p.byHost = hosts
	return names
}

// hostOf returns the host of a HOST:PORT address.
func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	return host
}
