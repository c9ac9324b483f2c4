package lease

import "time"

// Config limits how many pieces a node may lease, and sets how often nodes report. The zero value means DefaultConfig.
type Config struct {
	// A piece that a node has fetched is unspread while more than half of the other downloading nodes lack it. A node with
	// MaxUnspread such pieces gets no further lease while the mirror is busy. With a higher limit, a node fetches more than its uplink can
	// pass on, and all others wait for it. With a lower limit, the mirror is idle until the nodes have reported that a
	// piece has spread, which takes up to half a second.
	MaxUnspread int
	// BusyLeases is how many open leases a zone needs to keep the mirror busy. While the zone has fewer, only slow nodes
	// have to wait for their pieces to spread: an idle mirror costs more time. Once the zone has this many, a node that is fetching
	// from the mirror gets no further lease from there. Each additional fetch would delay all others, and nodes can pass a
	// piece on only when it is complete.
	BusyLeases int
	// Interval is how often a node reports while it downloads. A node is lost after it missed three reports.
	Interval time.Duration
	// IdleInterval is how often a node that has all pieces reports.
	IdleInterval time.Duration
	// Slack is added to the time after which a node is lost, or its lease is repeated. It is for tests.
	Slack time.Duration
}

// DefaultConfig returns the limits that the tracker uses.
func DefaultConfig() Config {
	return Config{
		MaxUnspread:  6,
		BusyLeases:   8,
		Interval:     500 * time.Millisecond,
		IdleInterval: 5 * time.Second,
	}
}

func (c Config) withDefaults() Config {
	d := DefaultConfig()
	setDefault(&c.MaxUnspread, d.MaxUnspread)
	setDefault(&c.BusyLeases, d.BusyLeases)
	setDefault(&c.Interval, d.Interval)
	setDefault(&c.IdleInterval, d.IdleInterval)
	return c
}

func setDefault[T int | time.Duration](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}

const (
	// maxOpenLeases is how many single pieces the tracker leases to one node at the same time. It only protects against nodes
	// that ask for too much: a peer asks for at most swarm.MaxLeases.
	maxOpenLeases = 16
	// minPatience is the shortest time after which something counts as stuck.
	minPatience = 5 * time.Second
	// A node counts as slow if its fetches take more than slowFactor times as long as the median fetch.
	slowFactor = 2
	// minRepeatAge is the age below which no lease is given to a second node. Shorter delays are normal. A swarm
	// of largeSwarm nodes waits only a quarter of it: some node is likely to be lost, and all others would wait for it.
	minRepeatAge = time.Second
	largeSwarm   = 32
	// minRetry is the shortest time after which a node is told to ask again. perNode is added for each live node, so that
	// 1,000 waiting nodes send 4,000 requests a second and not 50,000.
	minRetry = 20 * time.Millisecond
	perNode  = 250 * time.Microsecond
)

// patience returns the time after which something counts as stuck. `usual` is how long it usually takes. Example: a fetch
// that usually takes 2 s is stuck after 5 s + 4*2 s = 13 s.
func patience(usual time.Duration) time.Duration { return minPatience + 4*usual }

// hangTime returns the age at which a lease counts as hanging. Example: if a fetch usually takes 2 s, this is after
// 6*13 s = 78 s. The time is long because all leases wait when the mirror stalls, and the tracker must not repeat all
// of them.
func hangTime(usual time.Duration) time.Duration { return 6 * patience(usual) }

// lostAfter returns how long a node may be silent. The node has certainly missed three reports when the fourth is due.
func (c Config) lostAfter(complete bool) time.Duration {
	if complete {
		return 4*c.IdleInterval + c.Slack
	}
	return 4*c.Interval + c.Slack
}

// crossingTime returns how long a piece or lease has to be missing in a node's reports before the Table believes that it
// is gone. Until then, the report may be an old one that arrived late, or one that was sent before the node received the
// lease. The time is one interval for each direction.
func (c Config) crossingTime() time.Duration { return 2 * c.Interval }

// maxUnspread returns MaxUnspread, or the number of pieces that a node fetches in one interval if that is more. Nobody
// can have reported those pieces yet. Example: at 50 ms for each piece, 10 pieces may be unspread.
func (c Config) maxUnspread(fetchTime time.Duration) int {
	if fetchTime <= 0 {
		return c.MaxUnspread
	}
	return max(c.MaxUnspread, int(c.Interval/fetchTime))
}

// maxMissed returns how many pieces a node may have missed without counting as a late one. That is
// 3, or 3 % of an equal share if that is more.
func maxMissed(pieces, nodes int) int {
	return max(3, pieces*3/(100*max(nodes, 1)))
}

// maxBehind returns how many pieces a node may be behind the leader without being a laggard: 8, or
// 3 % of all pieces if that is more. With many small pieces, nodes of equal speed differ by dozens.
func maxBehind(pieces int) int { return max(8, pieces*3/100) }

// hasSpread reports whether at least half of the other nodes have a piece. Only nodes that lack pieces count, because
// complete nodes have every piece.
func hasSpread(holders, others int) bool { return 2*holders >= others }

// comesTooLate reports whether all other nodes would have to wait for a piece that a slow node leases now. `slowness` is
// the node's fetch time divided by the median fetch time. After the fetch, the node has to upload the piece twice before
// it has spread, hence the factor 3.
//
// Example: others are fetching 10 pieces, and 100 pieces are not leased yet. The rest takes 100/10 = 10 fetch times. A
// node with a slowness of 4 needs 3*4 = 12, so its piece would come last.
func comesTooLate(slowness float64, unleased, fetching int) bool {
	return float64(unleased) < 3*slowness*float64(fetching)
}

// repeatAge returns the age at which a lease may be given to a second node. If the same zone has the lease, this is after
// twice the usual time. Other zones wait until the lease hangs, because they can import the piece when it arrives.
// Example: if a fetch usually takes 2 s, the times are 4 s and 78 s.
func repeatAge(usual, least time.Duration, sameZone bool) time.Duration {
	if usual > 0 && sameZone {
		return max(least, 2*usual)
	}
	return hangTime(usual)
}

// mayRepeat reports whether a piece may be leased to a further node. sinceLast is the time since the piece was last
// leased. repeated means that the piece was repeated before. Up to maxRepeats pieces are repeated early. Any other
// piece is repeated only when its last lease is older than hangTime.
func mayRepeat(sinceLast, hangTime time.Duration, repeated bool, repeats, maxRepeats int) bool {
	return sinceLast > hangTime || !repeated && repeats < maxRepeats
}

// maxRepeats returns how many pieces each zone may lease to a second node early: 1 % of the swarm's pieces, but at
// least one.
func maxRepeats(pieces int) int { return max(1, pieces/100) }
