package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
)

// BenchmarkAnnounce measures what one announce costs (Expire, Update, LeasePieces) in a swarm of 1,000 nodes. Each node got
// some pieces since its last announce. Real swarms have at most 10,000 pieces.
func BenchmarkAnnounce(b *testing.B) {
	const nodes = 1000
	for _, pieces := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(pieces), func(b *testing.B) {
			var table *Table
			var have []bitmap.Bitmap
			var open [][]int
			var now time.Time
			leased := 0
			for i := 0; b.Loop(); i++ {
				if table == nil || table.counts.Held == pieces {
					table = New(pieces, Config{}, time.Time{})
					have, open, leased = make([]bitmap.Bitmap, nodes), make([][]int, nodes), 0
					for n := range have {
						have[n] = bitmap.New(pieces)
					}
				}
				n := i % nodes
				for _, p := range open[n] {
					have[n].Set(p)
				}
				for p := max(0, leased-2*nodes); p < leased-nodes; p += 10 { // pieces from peers
					have[n].Set(p)
				}
				now = now.Add(500 * time.Microsecond)
				name := fmt.Sprint(n)
				table.Expire(now)
				table.Update(name, Report{Have: have[n]}, now)
				open[n] = piecesOf(table.LeasePieces(name, Want{Mirror: 1}, now))
				leased += len(open[n])
			}
		})
	}
}

// BenchmarkDoubts measures the search for pieces that only doubted nodes have. The node doubts all of its 50 peers, which
// have half of the pieces.
func BenchmarkDoubts(b *testing.B) {
	const pieces, peers = 10_000, 50
	now := time.Unix(1_700_000_000, 0)
	table := New(pieces, Config{}, time.Time{})
	have := bitmap.New(pieces)
	for i := range pieces / 2 {
		have.Set(2 * i)
	}
	var names []string
	for i := range peers {
		names = append(names, fmt.Sprint(i))
		table.Update(names[i], Report{Have: have}, now)
	}
	table.Update("other", Report{Have: have}, now) // it has the same pieces, and is not doubted
	table.Update("asks", Report{Have: bitmap.New(pieces), Doubts: names}, now)
	for b.Loop() {
		table.zones[0].findAtSilent(table.nodes["asks"])
	}
}
