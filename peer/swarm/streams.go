package swarm

import (
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file gives a layer more connections if each one is limited, by a cloud or by the TCP window. The Client's tuner
// tries whether they are faster, and ranges.Budget says where it may.

// minTunedSize is the size of the smallest layer that gets more connections. A try costs handshakes and memory, and two
// connections of 50 MB/s bring a smaller layer within about five seconds.
const minTunedSize = 512 << 20

// countReceived records that n bytes have arrived. If the tuner has changed its mind, the Session follows at once: the
// tuner measures the effect only 150 ms later.
func (s *Session) countReceived(way ranges.Way, n int64, now time.Time) {
	s.budget.Received(way, n, now)
	s.tuner.CountBytes(n, now)
	tuned := int64(s.tuner.PerBlob())
	before := s.tuned.Swap(tuned)
	if tuned != before {
		s.log.Debug("the tuner proposes another number of connections", "connections", tuned)
		concurrent.Wake(s.retuned)
		concurrent.Wake(s.offers.changed)
	}
}

// streams returns the result of ranges.Budget.Streams for the layer. It is 0 before the layer's first byte, when the node
// does not know yet who else downloads.
func (s *Session) streams(now time.Time) int {
	if s.torrent.Size < minTunedSize {
		return 0
	}
	company := s.offers.company()
	company.Downloading = max(company.Downloading, int(s.nearDownloading.Load())) // they may not be connected yet
	return s.budget.Streams(int(s.tuned.Load()), company, now)
}

// leaseWindow returns how the node fetches from a mirror or another zone at its current rate.
func (s *Session) leaseWindow(way ranges.Way, now time.Time) ranges.Window {
	return s.budget.Leases(way, s.pieceLength, now).Widen(s.streams(now))
}

// setNeighbours records the peers that the Leaser has named.
func (s *Session) setNeighbours(peers []wire.Peer) {
	downloading := 0
	for _, p := range peers {
		if !p.Complete {
			downloading++
		}
	}
	s.near.Store(int64(len(peers)))
	s.nearDownloading.Store(int64(downloading))
	s.offers.setZoneComplete(downloading < len(peers))
}

func (o *offers) company() ranges.Company {
	o.lock()
	defer o.mu.Unlock()
	c := ranges.Company{Peers: len(o.byPeer)}
	for _, peer := range o.byPeer {
		if peer.count < len(o.holders) {
			c.Downloading++
		}
	}
	return c
}
