package wire

import "time"

// Sender is the process that has sent a node's Progress. Mirrors send none.
type Sender struct {
	// Run is random, and new at each start of the peer.
	Run string `json:"run"`
	// Addr is the IP:PORT at which the peer exchanges pieces.
	Addr string `json:"addr"`
	Zone string `json:"zone,omitempty"`
}

// Use says how the Pods of one node use a model, whichever of its images they have. Pods with an
// image volume or an inline volume do not count.
type Use struct {
	Model string `json:"model"`
	// Pods have the model mounted now.
	Pods int32 `json:"pods,omitempty"`
	// Ended is when the last Pod released it, in Unix seconds. It is 0 while there are Pods.
	Ended int64 `json:"ended,omitempty"`
}

// ProgressReply answers a Progress that has a Sender.
type ProgressReply struct {
	// Now is the time of the tracker's clock.
	Now time.Time `json:"now,omitzero"`
	// Problems are those of the node that only the tracker can see. It has added them to the report.
	Problems []Problem `json:"problems,omitempty"`
	// Neighbour is zero if the node has none.
	Neighbour Neighbour `json:"neighbour,omitzero"`
}

// Neighbour is a live node of the same cluster and zone, with which a node should try to exchange data.
type Neighbour struct {
	// Node is its name with its cluster, as in Peer.
	Node string `json:"node"`
	Addr string `json:"addr"`
	// ReportedAt is when it last reported, by the tracker's clock. Each change is a sign of life.
	ReportedAt time.Time `json:"reportedAt"`
}

// Reasons of problems with a node's setup.
const (
	ProblemListenAddress = "ListenAddress" // other nodes have no use for the address that the node announces
	ProblemWrongClock    = "WrongClock"    // the node's clock disagrees with a certificate, or with the tracker
	ProblemDuplicateName = "DuplicateName" // several peers run with the node's name
)
