package wire

import "time"

// Announce is a node's report about itself in one swarm. Each Announce is complete: the tracker keeps nothing that a
// node stops repeating.
type Announce struct {
	// Node is the node's name in its cluster. Other nodes see the name that certs.Identity.Qualify returns for it.
	Node string `json:"node"`
	// Addr is the IP:port at which the node accepts peers of the swarm.
	Addr string `json:"addr"`
	Zone string `json:"zone,omitempty"`
	Rack string `json:"rack,omitempty"`
	// Size is the size of the blob in bytes. It determines the number of pieces (model.NumPieces).
	Size int64 `json:"size"`
	// Have is the bitmap of the pieces that the node has verified. Piece i is bit 7-i%8 of byte i/8 (BEP 3, "bitfield").
	// An empty bitmap means that the node has no piece.
	Have []byte `json:"have,omitempty"`
	// Complete replaces Have if the node has all pieces.
	Complete bool `json:"complete,omitempty"`
	// Open lists the pieces that the node is fetching on leases. If a piece is missing here for two intervals, the
	// tracker ends its lease.
	Open []int `json:"open,omitempty"`
	// Stuck lists pieces that peers claim to have, but that the node does not get from them.
	Stuck []int `json:"stuck,omitempty"`
	// Doubts names nodes that claim to have pieces, but send this node nothing, or wrong bytes. If only these nodes have a
	// piece, the tracker can still lease it to this node. No lease tells this node to fetch from one of them.
	Doubts []string `json:"doubts,omitempty"`
	// OnlyOwnZone means that the node cannot reach other zones. The tracker leases it no pieces from other zones.
	OnlyOwnZone bool `json:"alone,omitempty"`
	// Want is how many more leases the node can fetch from the mirror now. WantImports is how many more it can fetch
	// from other zones. If both are 0, the Announce is only a heartbeat.
	Want        int `json:"want,omitempty"`
	WantImports int `json:"wantImports,omitempty"`
	// Run and ImportRun are how many consecutive pieces a lease of each kind may have, at most MaxRun. A node that sets
	// Run also sends runs to other zones. With 0, a node gets single pieces.
	Run       int `json:"run,omitempty"`
	ImportRun int `json:"importRun,omitempty"`
	// Left means that the node leaves the swarm. The tracker ends its leases at once.
	Left bool `json:"left,omitempty"`
	// Epoch is the epoch in the last reply from the tracker, or "" before the first reply. It tells a newly started
	// tracker that another tracker was running before. Package tracker/client sets it.
	Epoch string `json:"epoch,omitempty"`
}

// AnnounceReply is the tracker's answer to an Announce.
type AnnounceReply struct {
	// Epoch is a random string that changes each time the tracker starts.
	Epoch string `json:"epoch"`
	// IntervalMS is the time until the next Announce in milliseconds. A node that misses three announces is removed.
	IntervalMS int64 `json:"intervalMS"`
	// Leases are the pieces that the node should fetch now, in this order.
	Leases []Lease `json:"leases,omitempty"`
	// RetryMS is set if the node got fewer leases than it wanted. It is the time in milliseconds after which the node
	// should ask again.
	RetryMS int64 `json:"retryMS,omitempty"`
	// Peers are at most MaxPeers other nodes in the zone, the nearest ones first. The list is empty if it has not
	// changed since the last reply, but it is repeated every 10 seconds, because a reply can be lost.
	// The node adds the peers to those it knows, and removes none. A complete node gets lists only
	// while one of its peers lacks pieces, and once after that.
	Peers []Peer `json:"peers,omitempty"`
	// Holders is the number of other live nodes that have all pieces.
	Holders int `json:"holders"`
}

// Interval returns IntervalMS as a duration.
func (r AnnounceReply) Interval() time.Duration {
	return time.Duration(r.IntervalMS) * time.Millisecond
}

// Retry returns RetryMS as a duration.
func (r AnnounceReply) Retry() time.Duration { return time.Duration(r.RetryMS) * time.Millisecond }

// Lease is the right to fetch a piece, or a run of them. Usually one node of a zone has it. If that node is slow, a second one can get
// it. The node with the lease fetches the piece from the mirror, or from a node in another zone if From is set. All
// other nodes of the zone get the piece from their peers.
type Lease struct {
	Piece int `json:"piece"`
	// More is how many of the following pieces belong to the lease, too.
	More int `json:"more,omitempty"`
	// From is the name of the node in another zone that sends the piece, and Addr is its address.
	From string `json:"node,omitempty"`
	Addr string `json:"addr,omitempty"`
}

// IsImport reports whether the piece comes from another zone, and not from the mirror.
func (l Lease) IsImport() bool { return l.From != "" }

// Peer is another node in the swarm.
type Peer struct {
	Node     string `json:"node"`
	Addr     string `json:"addr"` // IP:port
	Zone     string `json:"zone,omitempty"`
	Rack     string `json:"rack,omitempty"`
	Complete bool   `json:"complete,omitempty"` // it has all pieces
}

// Swarm is the state of one swarm.
type Swarm struct {
	Key  string `json:"key"`
	Size int64  `json:"size"` // of the blob in bytes
	SwarmCounts
}

// SwarmCounts counts what happens in a swarm. The first group of fields describes the current state. The second group
// counts events since the swarm began.
type SwarmCounts struct {
	Pieces   int `json:"pieces"`
	Held     int `json:"held"`     // pieces that at least one live node has
	Leased   int `json:"leased"`   // open leases
	Nodes    int `json:"nodes"`    // live nodes
	Complete int `json:"complete"` // live nodes that have all pieces

	First    int `json:"granted"` // leases of pieces that no node had
	Imports  int `json:"imports"` // leases of pieces that only other zones had
	Repeated int `json:"seconds"` // second leases, which other nodes get for the piece of a slow node; not a time
	Rescues  int `json:"rescues"` // leases of pieces whose holders do not send them
	Adopted  int `json:"adopted"` // leases that the previous tracker gave, before this one was started
	Lapsed   int `json:"lapsed"`  // leases that were overtaken: later ones from the mirror ended long ago
	Dropped  int `json:"dropped"` // leases that a node no longer reported
	Lost     int `json:"lost"`    // leases of nodes that left or died

	FetchMS float64 `json:"fetchMS"` // median time from a lease to its piece in milliseconds, in the slowest zone
}
