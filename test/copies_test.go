package test

import (
	"errors"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/model"
)

// This file counts the copies that enter a zone. Beside a slow node, others fetch pieces again by
// design, so the mirror's total depends on the load of the machine. These tests therefore require
// a counted reason for each further byte. The simulations in tracker/lease and bench/sim limit how
// often the tracker repeats a lease, and make bench measures the total.

// traffic is what some nodes have received, in bytes.
type traffic struct {
	// leased came from the mirror or another zone, on a lease or as a node's share. It is counted by
	// the nodes: the mirror also counts the rest of a range that a node has stopped reading.
	leased     int64
	imported   int64 // part of leased: from another zone
	idleMirror int64 // from an idle mirror, although other nodes had it
	neighbours int64 // from the same zone
}

func (t traffic) since(before traffic) traffic {
	t.leased -= before.leased
	t.imported -= before.imported
	t.idleMirror -= before.idleMirror
	t.neighbours -= before.neighbours
	return t
}

func (r *region) traffic(nodes ...*daemon) (sum traffic) {
	r.t.Helper()
	for _, n := range nodes {
		page := r.get(n, "/metrics")
		received := func(name string) int64 {
			v, err := probe.Metric(page, name)
			must(r.t, err)
			return int64(v)
		}
		imported := received("shoal_peer_imported_bytes_total")
		idleMirror := received("shoal_peer_idle_mirror_bytes_total")
		sum.imported += imported
		sum.idleMirror += idleMirror
		sum.leased += received(`shoal_peer_received_bytes_total{from="registry"}`) - idleMirror + imported
		sum.neighbours += received(`shoal_peer_received_bytes_total{from="peers"}`) - imported
	}
	return sum
}

// leasedAgain returns how many bytes the tracker may have leased again because of slow nodes. A node
// that was silent for two seconds is lost to a swarm, with up to a layer. killed is how many such
// losses the test has caused.
func (r *region) leasedAgain(largestLayer int64, killed int) int64 {
	r.t.Helper()
	page := r.get(r.Tracker, "/metrics")
	count := func(name string) int64 {
		v, err := probe.Metric(page, name)
		if !errors.Is(err, probe.ErrNoMetric) { // a series begins with its first event
			must(r.t, err)
		}
		return int64(v)
	}
	pieces := count(`shoal_tracker_leases_total{kind="second"}`) +
		count(`shoal_tracker_leases_total{kind="rescue"}`) +
		count(`shoal_tracker_leases_ended_total{reason="lapsed"}`) +
		count(`shoal_tracker_leases_ended_total{reason="dropped"}`)
	layers := max(0, count("shoal_tracker_lost_peers_total")-int64(killed))
	return pieces*model.PieceLength(largestLayer) + layers*largestLayer
}

// checkShared checks that the nodes of a zone have leased at most `allowed` bytes, and have passed
// pieces on. Nodes that cannot reach each other would have a reason for every byte.
func (r *region) checkShared(got traffic, allowed int64) {
	r.t.Helper()
	if got.leased > allowed || got.neighbours == 0 {
		r.t.Errorf("the nodes received %+v, want at most %d leased, and some from neighbours", got, allowed)
	}
}

func largestSize(image *model.Image) (size int64) {
	for _, l := range image.Layers {
		size = max(size, l.Size)
	}
	return size
}
