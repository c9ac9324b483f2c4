// Package wire defines all messages between nodes, mirrors, controllers and the tracker.
//
// The tracker serves these messages (package tracker). All other components send them with package
// tracker/client. Bodies are JSON, except for hash layers, which are binary.
//
//	node         -> tracker      Announce        what the node has of a blob
//	node         -> tracker      BatchAnnounce   the blobs that the node still has completely
//	tracker      -> node         AnnounceReply   the pieces to fetch, and the peers to connect to
//	node, mirror -> tracker      Progress        how far the node is with each model
//	tracker      -> node         ProgressReply   what the node needs to check its setup
//	tracker      -> node         DesiredReply    the models that the node should have
//	controller   -> tracker      Desired         the models that the cluster's nodes should have
//	tracker      -> controller   StatusReply     how far the cluster is with each model
//	tracker      -> controller   NodesReply      which node has which model, for people
//
// Package tracker/client sends and gets only the changes of long messages: see tracker/internal/delta.
//
// During an upgrade, components of this release and of the last one talk to each other.
package wire

import (
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
)

// Paths of the tracker's HTTP API. {key} is a Key in its text form.
const (
	SwarmsPath   = "/v1/swarms"   // GET, PATCH; POST {key}/announce below it
	HashesPath   = "/v1/hashes"   // GET and PUT {key}?size=BYTES
	DesiredPath  = "/v1/desired"  // GET ?node=&revision=&wait=&epoch=&base=, PATCH
	ModelPath    = "/v1/model"    // GET ?name=
	ProgressPath = "/v1/progress" // GET, PATCH
	StatusPath   = "/v1/status"   // GET ?after=&wait=&epoch=
	HoldersPath  = "/v1/holders"  // GET ?name=
	NodesPath    = "/v1/nodes"    // GET
)

// Limits of the tracker. It refuses a longer hash layer with status 413. It ignores list entries of an Announce beyond
// these limits.
const (
	// MaxHashLayer is the maximum size of a hash layer in bytes. At 32 bytes per 512 KiB, this is enough for a blob of
	// 512 GiB. Nodes read a longer hash layer from the registry.
	MaxHashLayer = 32 << 20
	// MaxWait is the maximum duration of a long poll.
	MaxWait = time.Minute
	// MaxPeers is the maximum number of peers in an AnnounceReply.
	MaxPeers = 50
	// MaxWant is the maximum number of leases of each kind (mirror, other zones) in an AnnounceReply. Nodes ask for fewer:
	// see swarm.MaxLeases.
	MaxWant = 16
	// MaxDoubts is the maximum number of nodes that an Announce can doubt. It covers all peers of one AnnounceReply,
	// although a node may know more peers from earlier replies.
	MaxDoubts = MaxPeers
	// MaxRun is the maximum number of pieces in a lease.
	MaxRun = 512
	// MaxOpen and MaxStuck are the maximum numbers of open and stuck pieces in an Announce. A node that leases runs may
	// have four times MaxRun open pieces.
	MaxOpen, MaxStuck = 64, 256
	// MaxNotes is the maximum number of nodes that a ModelStatus names for each reason.
	MaxNotes = 16
	// MaxAnswer is the maximum size of an answer to a controller in bytes.
	MaxAnswer = 1 << 20
)

// Key identifies a swarm: the digest of a blob, and the root of the Merkle tree that its pieces are verified against.
// The same digest with a different root is a different swarm. A manifest can claim a wrong root, and must not affect
// the swarm of a correct manifest.
type Key struct {
	Digest digest.Digest
	Root   model.Hash
}

// String returns the text form "<sha256 hex>-<root hex>".
func (k Key) String() string {
	// A Key from outside can contain a malformed digest, on which Digest.Encoded would panic.
	_, blob, _ := strings.Cut(k.Digest.String(), ":")
	return blob + "-" + k.Root.String()
}

// ParseKey parses the text form of a Key.
func ParseKey(s string) (Key, error) {
	blob, root, ok := strings.Cut(s, "-")
	if !ok {
		return Key{}, fmt.Errorf("swarm key %.140q: want <sha256 hex>-<root hex>", s)
	}
	// A restarted tracker gets half a million keys, and Digest.Validate is a regular expression.
	if _, err := model.ParseHash(blob); err != nil {
		return Key{}, fmt.Errorf("swarm key %.140q: %w", s, err)
	}
	h, err := model.ParseHash(root)
	if err != nil {
		return Key{}, fmt.Errorf("swarm key %.140q: %w", s, err)
	}
	return Key{Digest: digest.NewDigestFromEncoded(digest.SHA256, blob), Root: h}, nil
}

// ErrorReply is the answer to a request that the tracker refuses.
type ErrorReply struct {
	Error string `json:"error"`
	// Reason is set for the refusals on which a caller acts. The status alone proves nothing: a proxy, or a tracker
	// that lacks the route, also answers 404.
	Reason string `json:"reason,omitempty"`
}

// ReasonNoModel means that the tracker has the desired set of the caller's cluster, and that the model is not in it.
const ReasonNoModel = "NoModel"

// ReasonOverLimit means that the tracker has taken a desired set without its newest models.
const ReasonOverLimit = "OverLimit"
