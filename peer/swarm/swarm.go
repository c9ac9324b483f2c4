// Package swarm transfers the pieces of a blob between the nodes that need it.
//
// A node joins the swarm of a blob with Client.Join, and calls Run on the Session that it gets. The Session fetches each
// missing piece in one of these ways:
//
//	on a lease, from a registry or its mirror    HTTP ranges    fetch.go
//	on a lease, from a node in another zone      HTTP ranges    fetch.go
//	from peers in the zone                       HTTP ranges    neighbours.go
//	the same, if the node has proved to be slow  BitTorrent     neighbours.go
//	from an idle mirror, if nodes are slower     HTTP ranges    spare.go
//
// Package internal/traffic/ranges reads the ranges, and derives their number and length from the measured rate.
//
// Neighbours that use ranges tell each other what they have on connections of their own, without BitTorrent (links.go).
//
// The tracker decides which pieces a node leases. The Session asks it through the interface Leaser (coordinator.go).
// Without a tracker, the nodes divide the pieces by a hash (shares.go).
//
// All bytes pass the same verification: each leaf of 16 KiB is hashed when it arrives, and a piece counts only if its
// leaves hash to its full 32-byte BEP 52 piece hash (verifier.go).
//
// All nodes calculate the same torrent, and so the same info hash, from the hash layer of the blob (torrent.go).
//
// Package peer/transfer uses this package. No other package imports anacrolix/torrent.
package swarm

import (
	"context"
	"io"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// Leaser tells a node which pieces it should fetch. Package peer/transfer implements it with calls to the tracker. The
// Leaser also decides that the tracker is lost, and then answers with Reply.Share. Announce returns within seconds. After
// an error, the Session only exchanges pieces with the peers that it knows, and calls Announce again.
type Leaser interface {
	Announce(ctx context.Context, r Report) (Reply, error)
}

// Report is what a node says about itself. Each Report is complete. The fields are explained at wire.Announce.
type Report struct {
	Have        []byte
	Complete    bool
	Open        []int
	Stuck       []int
	Doubts      []string
	OnlyOwnZone bool
	Left        bool

	Want, WantImports int
	Run, ImportRun    int
}

// Reply is the answer to a Report.
type Reply struct {
	Leases   []wire.Lease
	Retry    time.Duration // when to ask again, if the node got fewer leases than it wanted; 0 means after Interval
	Interval time.Duration // when to report again at the latest
	Peers    []wire.Peer   // other nodes of the zone; the node keeps the peers of earlier replies
	// Share means that nobody gives leases. The node then fetches its own share of the pieces. A hash assigns each piece
	// to this node or to one of Peers, so Peers must list all other nodes of the swarm. If Peers is empty, the peers of
	// earlier replies count.
	Share bool
}

// Registry is where a node reads pieces that no peer has: a mirror, or an upstream registry. Range retries by itself if that
// makes sense. An error means that the registry cannot send the range now.
type Registry interface {
	Range(ctx context.Context, off, n int64) (io.ReadCloser, error)
}

// CheckingRegistry is a Registry that can verify its copy of the blob.
type CheckingRegistry interface {
	Registry
	// ReportWrongBytes tells the registry that a range contained wrong bytes. It returns when the registry has verified its
	// copy. If ctx ends before that, the registry continues.
	ReportWrongBytes(ctx context.Context) error
}

// SpareRegistry is a Registry that may send pieces without a lease.
type SpareRegistry interface {
	Registry
	// Spare reports whether the registry has the blob without reading it again from elsewhere, and whether it has little
	// else to send. isPreload means that no Pod waits: the registry keeps room for nodes whose Pods do.
	Spare(ctx context.Context, isPreload bool) (has, idle bool)
}

// Storage stores the bytes of a blob on a node. It is safe for concurrent use.
type Storage interface {
	io.ReaderAt
	io.WriterAt
	// Have reports whether piece i is complete and verified.
	Have(i int) bool
	// MarkPiece records that piece i is complete and verified. All its bytes were written before.
	MarkPiece(i int) error
	// Bitmap returns the verified pieces. Piece i is bit 7-i%8 of byte i/8 (BEP 3).
	Bitmap() []byte
}
