package swarm

import "time"

// These constants determine how a Session treats the tracker, registries and peers. bench/sim simulates a Session with
// them.
const (
	// MaxLeases is how many leases from the mirror a node has in one swarm at the same time. It can have as many again from
	// other zones. With two, the node still fetches one while it asks for the next. A lease has one piece on a slow link, and
	// a run of pieces on a fast one (ranges.Budget).
	//
	// The tracker has higher limits for each swarm: wire.MaxWant for a request, and maxOpenLeases in tracker/lease for a
	// node.
	MaxLeases = 2
	// MinRetry is the lower bound for Reply.Retry, the delay before a node asks for leases again.
	MinRetry = 10 * time.Millisecond
	// ReconnectInterval is how often the torrent library is told about known peers again. It forgets a peer that it could
	// not reach.
	ReconnectInterval = 5 * time.Second
	// MaxDialled is how many peers a node connects to. The library allows 50 connections for each blob, and a connection
	// counts at both ends. News connections have a similar limit. If the first nodes used all of them among themselves, a late node could connect to nobody, and
	// the pieces that it leases would never spread.
	MaxDialled = 24

	// SilentAfter determines when all requested pieces are stuck: the node has received no block for this long. The
	// library keeps a request pending with a peer that does not answer, until something else happens.
	SilentAfter = 2 * time.Second
	// OvertakenAfter determines when a single piece is stuck: another piece that was requested this much later has arrived
	// already. On slow links that sixty nodes share, a lag of more than ten seconds is normal. Near the end of a
	// transfer, SilentAfter applies, because nothing else arrives.
	OvertakenAfter = time.Minute
	// OrphanAfter is how long a node waits after the last peer with a missing piece has disconnected. Then the piece
	// counts as stuck. During the wait, the library reconnects after a broken connection, and other peers report that they
	// have the piece. A fast node waits a tenth of it.
	OrphanAfter = 2 * time.Second
	// MaxStuck is how many stuck pieces a node reports at the same time.
	MaxStuck = 64
)

// BlockSize is how many bytes a node requests from a peer at once. Blocks of 64 KiB cost the receiver a sixth more CPU,
// and blocks of 1 MiB cost the sender a third more. A block consists of 16 leaves (model.LeafSize),
// which are hashed in one call.
const BlockSize = 256 << 10
