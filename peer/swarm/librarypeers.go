package swarm

import (
	"maps"
	"slices"

	"github.com/anacrolix/torrent"
)

// connectedPeer is what a Session knows about a peer that the library connects.
type connectedPeer struct {
	conn   *torrent.PeerConn
	addr   string  // at which the peer accepts connections; "" if unknown
	window *Window // protected by the library's lock
}

func (s *Session) addPeer(p *connectedPeer) {
	s.mu.Lock()
	s.peers[&p.conn.Peer] = p
	s.mu.Unlock()
	s.unannounced.setAudience(true)
}

func (s *Session) removePeer(peer *torrent.Peer) {
	s.mu.Lock()
	delete(s.peers, peer)
	anyLeft := len(s.peers) > 0
	s.mu.Unlock()
	s.unannounced.setAudience(anyLeft)
}

// windowOf returns the Window of a connected peer, or nil before its handshake.
func (s *Session) windowOf(peer *torrent.Peer) *Window {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[peer]; p != nil {
		return p.window
	}
	return nil
}

func (s *Session) libraryPeers() []*connectedPeer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.peers))
}

// libraryAddrs returns the addresses of the peers that the library connects.
func (s *Session) libraryAddrs() (addrs []string) {
	for _, p := range s.libraryPeers() {
		if p.addr != "" {
			addrs = append(addrs, p.addr)
		}
	}
	return addrs
}

func (s *Session) closeLibraryPeers(addr string) {
	for _, p := range s.libraryPeers() {
		if p.addr == addr {
			_ = p.conn.Close() // never returns an error
		}
	}
}
