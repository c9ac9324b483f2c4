package lease

import (
	"container/list"
	"time"
)

// node is a live node of the swarm.
type node struct {
	name        string
	zone        *zone
	have        set
	held        int // number of pieces in have
	open        map[int]*lease
	stuck       []int    // pieces that the node does not get from the peers that claim to have them
	silent      []string // nodes that send this node nothing, whatever they claim to have
	onlyOwnZone bool     // the node cannot reach other zones

	run, importRun int // see wire.Announce

	reported    time.Time // the last report
	reportedAll time.Time // the last report that contained all pieces of have

	fetchTime time.Duration // moving average, 0 before the first fetch
	pieceTime time.Duration // the same for each piece of a run
	slowness  float64       // moving average of fetch time / median fetch time: 2 means twice as long as others
	missed    int           // pieces that the zone had and the node lacked when it joined
	unspread  []fetched     // pieces that the node fetched, and that most others still lack

	tooLateSince time.Time // when it was first refused a piece that would come too late; zero if it gets leases

	exports    int           // open leases of other zones for which this node is the holder
	lastExport uint64        // sequence number of the last of those leases
	exportTime time.Duration // for each piece of the last completed one; 0 before the first
}

// fetched is a piece that a node fetched on a lease.
type fetched struct {
	piece  int
	others int       // other nodes that lacked pieces at that time; nodes that joined later do not count
	until  time.Time // when the piece no longer counts as unspread: peers that hang must not keep the mirror idle
}

// openLeases returns how many leases the node has open, either from other zones or from the mirror.
func (n *node) openLeases(imports bool) (count int) {
	for _, l := range n.open {
		if (l.holder != nil) == imports && !l.leads {
			count++
		}
	}
	return count
}

// kind is the reason for a lease.
type kind int

const (
	first   kind = iota // no node in the zone had or leased the piece
	repeat              // a slow node had leased the piece, and nothing else was left to lease
	rescue              // the node does not get the piece from the peers that claim to have it
	adopted             // the node reported a lease that this Table did not give: the tracker was restarted
)

// lease is the right of a node to fetch a piece.
type lease struct {
	node     *node
	piece    int
	length   int // pieces in its run
	kind     kind
	holder   *node         // sends the piece: a node in another zone; nil means the mirror
	number   uint64        // sequence number within the Table
	given    time.Time     // for an adopted lease, when the node first reported it
	reported time.Time     // when the node last reported the lease as open
	leads    bool          // the next piece belongs to the same run, whose last piece stands for all of it
	lapsed   bool          // other nodes may lease the piece, although this lease is still open
	elem     *list.Element // in zone.open
}
