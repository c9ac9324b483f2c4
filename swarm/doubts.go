package swarm

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// doubtAfter is the shortest time without a block after which a node doubts a peer. Doubting a healthy peer costs
	// little, because the tracker leases a piece again only if the node doubts all of its holders in the zone.
	doubtAfter = 2 * time.Second
	// maxDoubtAfter limits this time for peers that rarely send a block.
	maxDoubtAfter = 20 * time.Second
)

// Activity records when a peer sent its last block, and how long its recent pauses were. If many nodes share slow links, a
// peer may send a block only every few seconds. A node that doubted all such peers would fetch everything from the mirror.
type Activity struct {
	last  time.Time // the last block, or when the peer became known
	pause time.Duration
}

// NewActivity returns the Activity of a peer that becomes known now.
func NewActivity(now time.Time) Activity { return Activity{last: now} }

// AddBlock records a block. Each block reduces the weight of earlier pauses by an eighth.
func (a *Activity) AddBlock(now time.Time) {
	a.pause = max(min(now.Sub(a.last), maxDoubtAfter/4), a.pause-a.pause/8)
	a.last = now
}

// IsDoubtful reports whether the peer has been silent for longer than its pauses explain. Example: a peer with pauses of 1 s is
// doubtful after 2 s + 4*1 s = 6 s.
func (a Activity) IsDoubtful(now time.Time) bool {
	return now.Sub(a.last) > min(doubtAfter+4*a.pause, maxDoubtAfter)
}

// Latest returns the more recent of two records about the same peer.
func (a Activity) Latest(other Activity) Activity {
	if other.last.After(a.last) {
		return other
	}
	return a
}

// sharedLink measures how long a block takes if many peers send at once. Their blocks share the node's link, so none is
// complete for seconds although the link is full: 48 blocks need 5 s at 20 Mbit/s. That is not silence.
type sharedLink struct {
	at    time.Time
	bytes int64 // that had arrived on all connections at that time, also of incomplete blocks
	delay time.Duration
}

// isDue reports whether it is time for the next call of update.
func (l *sharedLink) isDue(now time.Time) bool { return now.Sub(l.at) >= firstInterval/2 }

// update sets delay to twice the time in which each connection gets a block. It is 0 if almost nothing arrives. A peer that
// sends useless bytes can therefore delay doubts, but only by maxDoubtAfter.
func (l *sharedLink) update(bytes int64, connections int, now time.Time) {
	rate := float64(bytes-l.bytes) / now.Sub(l.at).Seconds()
	l.at, l.bytes, l.delay = now, bytes, 0
	if rate >= BlockSize {
		l.delay = min(time.Duration(float64(2*connections*BlockSize)/rate*float64(time.Second)), maxDoubtAfter)
	}
}

// suppliers records which peers send blocks. A peer can claim pieces that it does not have, or be unreachable. If only that
// peer has a piece, no other node gets a lease for it, and this node would wait forever. So this node reports such
// peers as doubted.
//
// Peers are identified by IP address: a node also connects to others from the address at which it listens (Config.Listener).
type suppliers struct {
	mu     sync.Mutex
	byConn map[any]*supplier
	byHost map[string]Activity // of the peers in the last call of doubted
}

// supplier is a connection that has sent a block.
type supplier struct {
	host string
	Activity
}

func newSuppliers() *suppliers {
	return &suppliers{byConn: map[any]*supplier{}, byHost: map[string]Activity{}}
}

// addBlock records a block that arrived on a connection from addr.
func (s *suppliers) addBlock(conn any, addr fmt.Stringer, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.byConn[conn]
	if from == nil {
		host := hostOf(addr.String())
		from = &supplier{host, s.activityOf(host, now)}
		s.byConn[conn] = from
	}
	from.AddBlock(now)
}

// addRangeBlock records a block of a range from a host.
func (s *suppliers) addRangeBlock(host string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a, known := s.byHost[host]; known {
		a.AddBlock(now)
		s.byHost[host] = a
	}
}

// removeConn records that a connection was closed.
func (s *suppliers) removeConn(conn any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if from := s.byConn[conn]; from != nil {
		s.updateHost(from)
		delete(s.byConn, conn)
	}
}

func (s *suppliers) activityOf(host string, now time.Time) Activity {
	if a, known := s.byHost[host]; known {
		return a
	}
	return NewActivity(now)
}

// updateHost copies the activity of a connection to its host.
func (s *suppliers) updateHost(from *supplier) {
	if last, known := s.byHost[from.host]; known {
		s.byHost[from.host] = last.Latest(from.Activity)
	}
}

// doubted returns the names of the peers that are banned or doubtful. Each peer gets `delay` more time. It
// forgets all hosts that are not in peers.
func (s *suppliers) doubted(peers []wire.Peer, banned []string, delay time.Duration, now time.Time) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	hosts := make(map[string]Activity, len(peers))
	for _, p := range peers {
		host := hostOf(p.Addr)
		hosts[host] = s.activityOf(host, now)
	}
	s.byHost = hosts
	for _, from := range s.byConn {
		s.updateHost(from)
	}
	var names []string
	for _, p := range peers {
		host := hostOf(p.Addr)
		if hosts[host].IsDoubtful(now.Add(-delay)) || slices.Contains(banned, host) {
			names = append(names, p.Node)
		}
	}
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
