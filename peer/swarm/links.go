package swarm

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/anacrolix/torrent"
)

// This file decides how two neighbours are connected. They have a news connection (newsconn.go), unless one of them is
// slow, or got no range from the other. Then the torrent library connects them. So the library
// works only for the neighbours that need it.

// maxNewsConns is how many news connections a Session accepts, and maxNewsConnsPerHost how many from one address.
const maxNewsConns, maxNewsConnsPerHost = 40, 4

// links are the news connections of a Session, from the beginning of their handshake on.
type links struct {
	ctx     context.Context // ends when the node leaves the swarm
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	dialled  map[string]*dialledLink // by the neighbour's address
	accepted []string                // the same addresses
}

type dialledLink struct {
	answered chan struct{} // closed at the end of the handshake
	err      error         // of the handshake
}

func newLinks() *links {
	l := &links{dialled: map[string]*dialledLink{}}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// close ends all news connections, and waits for them.
func (l *links) close() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.running.Wait()
}

// addrs returns the neighbours with which the node has a news connection, or is making one.
func (l *links) addrs() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.AppendSeq(slices.Clone(l.accepted), maps.Keys(l.dialled))
}

// admit reports whether a neighbour may connect. If so, the caller calls release at the end.
func (l *links) admit(addr string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	fromHost := 0
	for _, other := range l.accepted {
		if hostOf(other) == hostOf(addr) {
			fromHost++
		}
	}
	isFull := len(l.accepted) >= maxNewsConns || fromHost >= maxNewsConnsPerHost
	if isFull || l.ctx.Err() != nil {
		return false
	}
	l.accepted = append(l.accepted, addr)
	l.running.Add(1)
	return true
}

func (l *links) release(addr string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.accepted, addr)
	l.accepted = slices.Delete(l.accepted, i, i+1)
	l.running.Done()
}

// dial runs a handshake in the background, and then `use` with its result. It reports false if the node has left
// the swarm.
func (l *links) dial(addr string, handshake func() (*newsConn, error), use func(*newsConn, error)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	if l.dialled[addr] != nil {
		return true
	}
	d := &dialledLink{answered: make(chan struct{})}
	l.dialled[addr] = d
	l.running.Go(func() {
		conn, err := handshake()
		d.err = err
		close(d.answered)
		use(conn, err)
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.dialled, addr)
	})
	return true
}

// hasDialled reports whether the node has made a connection to a neighbour. It waits for a handshake that has begun, because
// a firewall may let only one direction through.
func (l *links) hasDialled(ctx context.Context, addr string) bool {
	l.mu.Lock()
	d := l.dialled[addr]
	l.mu.Unlock()
	if d == nil {
		return false
	}
	select {
	case <-d.answered:
		return d.err == nil
	case <-ctx.Done():
		return false
	}
}

// takesNews reports whether this end is content with a news connection to a neighbour.
func (s *Session) takesNews(addr string, now time.Time) bool {
	if s.verifier.isComplete() {
		return true
	}
	return !s.budget.IsSlow() && !s.neighbourFailures.isAvoided(addr, now)
}

// connect connects to a neighbour in the background. If one end refuses or closes a news connection, the end that
// has dialled it asks the library.
func (s *Session) connect(addr string, now time.Time) {
	handshake := func() (*newsConn, error) { return s.dialNews(s.links.ctx, addr) }
	use := func(conn *newsConn, err error) {
		isNeeded := !errors.Is(err, errNotNow)
		if err == nil {
			isNeeded = s.exchangeNews(conn)
		}
		if isNeeded && s.links.ctx.Err() == nil {
			s.connectLibrary(addr)
		}
	}
	if !s.takesNews(addr, now) || !s.links.dial(addr, handshake, use) {
		s.connectLibrary(addr)
	}
}

func (s *Session) connectLibrary(addr string) {
	if !slices.Contains(s.libraryAddrs(), addr) {
		s.bt.AddPeers([]torrent.PeerInfo{{Addr: torrent.StringAddr(addr)}})
	}
}

// leaveLibrary offers a news connection to the neighbours that the library connects. exchangeNews then closes the old one.
func (s *Session) leaveLibrary(now time.Time) {
	if s.verifier.isComplete() {
		return // it is up to the neighbour
	}
	linked := s.links.addrs()
	for _, addr := range s.offers.libraryRangeAddrs() {
		if s.takesNews(addr, now) && !slices.Contains(linked, addr) {
			s.connect(addr, now)
		}
	}
}

// connectedAddrs returns the addresses of the peers that are connected in either way.
func (s *Session) connectedAddrs() []string { return append(s.libraryAddrs(), s.offers.newsAddrs()...) }
