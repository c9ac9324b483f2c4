package tracker

import (
	"net/http"
	"sync"
)

// Memory that a swarm needs, as measured: for the swarm itself, and for each of its nodes. Both depend on the number of
// pieces.
const (
	swarmBytes, swarmPieceBytes = 6 << 10, 20
	nodeBytes, nodePieceBytes   = 3 << 10, 0.25
	leasedPieceBytes            = 200
	holderBytes                 = 128 // a node in an idle swarm
)

// runCost returns the memory for two runs of each kind, beyond that for single pieces.
func runCost(run, importRun int) int64 {
	return 2 * leasedPieceBytes * int64(max(run-1, 0)+max(importRun-1, 0))
}

const (
	// unsharedBytes is how much memory all swarms together may use before the share of each node is limited. It is
	// enough for a few hundred models.
	unsharedBytes = 256 << 20
	// nodeShareBytes is how much memory one node may use for the swarms that it created or joined, once the total
	// exceeds unsharedBytes. A node that creates the swarms of 1,000 layers of 5 GB needs 50 MiB.
	nodeShareBytes = 64 << 20
	// nodeShares lets that share grow with a limit above the default.
	nodeShares = 64
)

// budget limits the memory for swarms, and the share of each node. Without a per-node limit, one hostile node could
// create so many swarms that no other node can create one.
type budget struct {
	limit int64 // for all nodes

	mu    sync.Mutex
	total int64
	used  map[string]int64 // by node
}

// reserve reserves n bytes for a node. It returns an error if the limit or the share of the node is exceeded.
func (b *budget) reserve(node string, n int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.total+n > b.limit:
		return refuse(http.StatusServiceUnavailable,
			"the swarms need %d MiB of memory, the tracker's limit: %s", b.limit>>20, raiseMemory)
	case b.total+n > unsharedBytes && b.used[node]+n > max(nodeShareBytes, b.limit/nodeShares):
		return refuse(http.StatusServiceUnavailable,
			"the swarms of node %q need %d MiB of the tracker's memory, the limit for one node: %s",
			node, b.used[node]>>20, raiseMemory)
	}
	b.total += n
	b.used[node] += n
	return nil
}

// release returns bytes that were reserved for a node.
func (b *budget) release(node string, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.total -= n
	if b.used[node] -= n; b.used[node] == 0 {
		delete(b.used, node)
	}
}

// swarmCost returns the memory for a swarm without its nodes.
func swarmCost(pieces int) int64 { return swarmBytes + swarmPieceBytes*int64(pieces) }

// nodeCost returns the memory for one node in a swarm.
func nodeCost(pieces int) int64 { return nodeBytes + int64(nodePieceBytes*float64(pieces)) }
