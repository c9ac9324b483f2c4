package tracker

import (
	"cmp"
	"slices"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/tracker/wire"
)

// maxSkipped is how many silent nodes are passed over in the search for a neighbour.
const maxSkipped = 16

// ring has the nodes that report a routable address, sorted by cluster, zone and name. Each node tries the next one of
// its zone, and the last one tries the first. So every node is tried, and always by the same other one.
type ring []ringPlace

type ringPlace struct{ cluster, zone, name string }

func ringPlaceOf(r *report) ringPlace { return ringPlace{r.Cluster, r.Sender.Zone, r.Node} }

func compareZones(a, b ringPlace) int {
	return cmp.Or(cmp.Compare(a.cluster, b.cluster), cmp.Compare(a.zone, b.zone))
}

func (g ring) search(place ringPlace) (i int, found bool) {
	return slices.BinarySearchFunc(g, place, func(a, b ringPlace) int {
		return cmp.Or(compareZones(a, b), cmp.Compare(a.name, b.name))
	})
}

// with returns the ring with the sender of r, if other nodes can try its address.
func (g ring) with(r *report) ring {
	i, found := g.search(ringPlaceOf(r))
	if found || !reach.IsRoutable(r.Sender.Addr) {
		return g
	}
	return slices.Insert(g, i, ringPlaceOf(r))
}

// without returns the ring without the sender of r.
func (g ring) without(r *report) ring {
	if i, found := g.search(ringPlaceOf(r)); found {
		return slices.Delete(g, i, i+1)
	}
	return g
}

// zoneOf returns the part of the ring that has the cluster and zone of a place.
func (g ring) zoneOf(place ringPlace) ring {
	first, _ := g.search(ringPlace{cluster: place.cluster, zone: place.zone})
	end, _ := g.search(ringPlace{cluster: place.cluster, zone: place.zone + "\x00"})
	return g[first:end]
}

// neighbourOf returns the node that the sender of r should try.
func (p *progressReports) neighbourOf(r *report) wire.Neighbour {
	p.mu.Lock()
	defer p.mu.Unlock()
	zone := p.ring.zoneOf(ringPlaceOf(r))
	start, _ := zone.search(ringPlaceOf(r))
	for i := range min(len(zone), maxSkipped) {
		other := p.nodes[nodeID{r.Cluster, zone[(start+i)%len(zone)].name}]
		if other.Node != r.Node && !other.isSilent(r.at) {
			name := certs.Identity{Cluster: r.Cluster}.Qualify(other.Node)
			return wire.Neighbour{Node: name, Addr: other.Sender.Addr, ReportedAt: other.at}
		}
	}
	return wire.Neighbour{}
}
