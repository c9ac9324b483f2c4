package dashboard

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

// node is a row of the tables of nodes and disks.
type node struct {
	*wire.NodeState
	Cluster  *nodeview.Cluster
	RoomLeft int64
}

func listNodes(fleet nodeview.Fleet) (all []node) {
	for i := range fleet.Clusters {
		c, first := &fleet.Clusters[i], len(all)
		for k := range c.Nodes {
			all = append(all, node{&c.Nodes[k], c, c.RoomLeft(&c.Nodes[k])})
		}
		slices.SortFunc(all[first:], func(a, b node) int { return nodeview.CompareNames(a.Name, b.Name) })
	}
	return all
}

// nodeView is what shoal status node/NAME shows.
type nodeView struct {
	nodeview.NodeModels
	Rows []nodeRow
}

type nodeRow struct {
	nodeview.NodeModel
	Of    *model
	Class string
}

// listNodeViews returns the chosen node, once for each cluster that has one with its name.
func listNodeViews(d *Data, c choice, models map[string]*model) (all []nodeView) {
	for _, n := range d.Fleet.ModelsOn(c.Node, d.Distributions) {
		if !c.showsCluster(n.Cluster) {
			continue
		}
		v := nodeView{NodeModels: n}
		for _, m := range n.Models {
			if of := models[m.Name]; of != nil { // else it is in another namespace
				v.Rows = append(v.Rows, nodeRow{m, of, placeOf(m.Copy.Place).Class})
			}
		}
		all = append(all, v)
	}
	return all
}

// urgency is lowest for the nodes that a person should see first.
func (n node) urgency() int {
	switch {
	case n.Silent || len(n.Problems) > 0 || strings.ContainsRune(n.Places, rune(wire.PlaceFailed)):
		return 0
	case strings.ContainsRune(n.Places, rune(wire.PlaceArriving)):
		return 1
	}
	return 2
}

// cell is one model on one node.
type cell struct {
	place
	Percent int64 // while it arrives
}

// Cells returns one cell for each model.
func (n node) Cells(models []*model) []cell {
	all := make([]cell, len(models))
	byName := func(use wire.ModelUse, id string) int { return cmp.Compare(use.Name, id) }
	for i, m := range models {
		k, ok := slices.BinarySearchFunc(n.Cluster.Models, m.ID, byName)
		if !ok {
			continue
		}
		all[i].place = placeOf(wire.Place(n.Places[k]))
		for _, t := range n.Transfers {
			if t.Model == k && t.Total > 0 && all[i].Place == wire.PlaceArriving {
				all[i].Percent = 100 * t.Bytes / t.Total
			}
		}
	}
	return all
}

// Used returns how many bytes of the disk are in use, by models and by everything else.
func (n node) Used() int64 { return n.Disk.Size - n.Disk.Free }

// IsFull reports whether the node has no room for the models that it should have.
func (n node) IsFull() bool { return n.RoomLeft <= 0 }

// byRoom returns the nodes whose disks are known, the fullest first.
func byRoom(nodes []node) []node {
	known := slices.DeleteFunc(slices.Clone(nodes), func(n node) bool { return n.Silent || n.Disk.Size == 0 })
	slices.SortStableFunc(known, func(a, b node) int { return cmp.Compare(a.RoomLeft, b.RoomLeft) })
	return known
}

// transfer is a row of the table of transfers.
type transfer struct {
	nodeview.Copy
	Of *model
}

// listTransfers returns the copies of these models that arrive or have failed: failures first, then the slowest.
func listTransfers(fleet nodeview.Fleet, models map[string]*model) (all []transfer) {
	for i := range fleet.Clusters {
		for _, c := range fleet.Clusters[i].Copies(func(id string, p wire.Place) bool {
			return (p == wire.PlaceArriving || p == wire.PlaceFailed) && models[id] != nil
		}) {
			all = append(all, transfer{c, models[c.Model]})
		}
	}
	// Whole minutes keep the rows from changing places with each estimate.
	slices.SortStableFunc(all, func(a, b transfer) int {
		return cmp.Or(cmp.Compare(b.Place, a.Place), cmp.Compare(b.SecondsLeft/60, a.SecondsLeft/60), // PlaceFailed is the greater one
			cmp.Compare(a.Cluster, b.Cluster), nodeview.CompareNames(a.Node, b.Node))
	})
	return all
}
