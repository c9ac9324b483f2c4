package lease

import "time"

// This file decides how many pieces a lease has.

// maxImportTime is how long an import may take at the last rate of its holder. A node asks for runs that suit its fast
// holders, and a slow one would occupy its connections for minutes.
const maxImportTime = 2 * time.Second

// maxOpen returns how many pieces n may have leased at the same time: two runs of each kind, and some single pieces.
func (n *node) maxOpen() int {
	return maxOpenLeases + 2*(max(n.run-1, 0)+max(n.importRun-1, 0))
}

// longestRun returns how many pieces a lease may have if `nodes` nodes want `free` pieces. Several nodes get a quarter of
// what they ask for, so that they read close to each other, and all have something to pass on. Their runs also get shorter
// towards the end, so that they finish together. Example: 8 nodes that want 100 pieces get runs of at most 6.
func longestRun(asked, free, nodes int) int {
	if nodes > 1 {
		asked = min(asked/4, free/(2*nodes))
	}
	return max(asked, 1)
}

// extendRun returns how many pieces after the free piece p can join its lease. They come from the same holder.
func (z *zone) extendRun(n *node, p int, holder *node) int {
	t := z.table
	asked, nodes := n.run, len(t.nodes)-t.complete
	fits := func(q int) bool { return !t.canImport(n, q) && (t.holders[q] > 0 || t.mirrorLeases[q] == 0) }
	if holder != nil {
		if holder.run == 0 {
			return 0 // it has not said that it sends runs
		}
		asked, nodes, fits = n.importRun, z.nodes-z.complete, holder.have.has
	}
	length := longestRun(asked, t.pieces-z.held-z.fetching, nodes)
	if holder != nil && holder.exportTime > 0 {
		length = min(length, int(maxImportTime/holder.exportTime))
	}
	return z.countFollowing(n, p, length, func(q int) bool { return z.free.has(q) && fits(q) })
}

// extendRescue is extendRun for a piece that n does not get from its peers. The following pieces join the lease if only
// silent nodes have them.
func (z *zone) extendRescue(n *node, p int) int {
	if n.run <= 1 {
		return 0
	}
	silent := z.silentFor(n)
	return z.countFollowing(n, p, n.run, func(q int) bool {
		return z.holders[q] > 0 && z.leases[q] == 0 && !n.have.has(q) && !z.table.canImport(n, q) &&
			z.onlyAmong(q, silent) && !z.justFetched(q)
	})
}

// countFollowing returns how many pieces after p fit into a run of at most length pieces.
func (z *zone) countFollowing(n *node, p, length int, fits func(q int) bool) int {
	end := min(p+min(length, n.maxOpen()-len(n.open)), z.table.pieces)
	q := p + 1
	for q < end && n.open[q] == nil && fits(q) {
		q++
	}
	return q - p - 1
}
