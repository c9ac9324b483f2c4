package nodeview

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Node is what one node has. The web page and shoal status show the same for it.
type Node struct {
	Cluster string `json:"cluster"`
	Name    string `json:"name"`
	// Silent means that it has stopped reporting. Nothing else about it is known then.
	Silent bool `json:"silent,omitempty"`
	// Disk is zero if it is not known.
	Disk wire.Disk `json:"disk,omitzero"`
	// Complete is how many models it has whole, and Failed how many it cannot get.
	Complete int `json:"completeModels"`
	Failed   int `json:"failedModels,omitempty"`
	wire.Received
	Problems []wire.Problem `json:"problems,omitempty"`
}

// NodeModel is a model that a node has, or should have.
type NodeModel struct {
	// Name is NAMESPACE.NAME. An image that a refresh has replaced has a wire.EarlierName.
	Name string `json:"name"`
	// State is the result of StateOf, and Message why the model has failed or is slow.
	State   string `json:"state"`
	Message string `json:"message,omitempty"`
	// Use counts only this node.
	Use

	// Copy has the progress of a transfer.
	Copy Copy `json:"-"`
}

// NodeModels is one node with its models.
type NodeModels struct {
	Node
	Models []NodeModel `json:"models"`
	// OtherBytes is by how much Disk.Stored exceeds the sizes of Models, or 0 if one of these is not known.
	// Deleted models, container images and unpacked files take such space.
	OtherBytes int64 `json:"otherBytes,omitempty"`
}

// Nodes returns the nodes of all clusters, by cluster and in natural order.
func (f Fleet) Nodes() []Node {
	all := []Node{}
	for i := range f.Clusters {
		c, first := &f.Clusters[i], len(all)
		for k := range c.Nodes {
			all = append(all, c.node(&c.Nodes[k]))
		}
		slices.SortFunc(all[first:], func(a, b Node) int { return CompareNames(a.Name, b.Name) })
	}
	return all
}

func (c *Cluster) node(n *wire.NodeState) Node {
	one := Node{Cluster: c.Name, Name: n.Name}
	if n.Silent {
		one.Silent, one.Problems = true, []wire.Problem{{Reason: ReasonSilent, Message: Silence}}
		return one
	}
	one.Disk, one.Received, one.Problems = n.Disk, n.Received, n.Problems
	for _, place := range []wire.Place(n.Places) {
		if isComplete(place) {
			one.Complete++
		} else if place == wire.PlaceFailed {
			one.Failed++
		}
	}
	return one
}

// ModelsOn returns the nodes with a name, one for each cluster that has such a node. known may be
// empty. It adds the sizes of models that no node needs now, and says whose Pods are not counted.
func (f Fleet) ModelsOn(name string, known []*v1alpha1.ModelDistribution) (all []NodeModels) {
	byName := map[string]*v1alpha1.ModelDistribution{}
	for _, d := range known {
		byName[d.Namespace+"."+d.Name] = d
	}
	for i := range f.Clusters {
		c := &f.Clusters[i]
		if at := slices.IndexFunc(c.Nodes, func(n wire.NodeState) bool { return n.Name == name }); at >= 0 {
			all = append(all, c.modelsOn(&c.Nodes[at], byName))
		}
	}
	return all
}

// cutGap is the gap of a model for which NodeState.Uses has no room.
const cutGap = "In a cluster of this size, only the Pods of a node's largest models are listed."

func (c *Cluster) modelsOn(n *wire.NodeState, known map[string]*v1alpha1.ModelDistribution) NodeModels {
	found := NodeModels{Node: c.node(n), Models: []NodeModel{}}
	holders, stored, sizesKnown := c.countHolders(), map[string]int64{}, true
	for k, use := range c.Models {
		one := c.copyOn(n, k, holders[k])
		m := NodeModel{Name: use.Name, State: one.State, Message: one.Message, Use: useOn(n, k), Copy: one}
		switch {
		case one.Place == wire.PlaceNone && m.Pods == 0:
			continue
		case one.Place == wire.PlaceNone:
			m.Message = "its Pods have an earlier revision, or a draft"
		case strings.Contains(use.Name, "@"):
			m.MorePods, m.Message = true, "an earlier revision, whose Pods count for the model"
		}
		if m.Bytes = use.Bytes; isComplete(one.Place) {
			m.Nodes = 1
		}
		if d := known[use.Name]; d != nil {
			m.correct(d)
		}
		found.Models = append(found.Models, m)
		if one.Place != wire.PlaceNone {
			_, image, _ := strings.Cut(use.Reference, "@") // two models may have one image
			stored[cmp.Or(image, use.Reference)], sizesKnown = m.Bytes, sizesKnown && m.Bytes > 0
		}
	}
	if sizesKnown {
		found.OtherBytes = found.Disk.Stored
		for _, bytes := range stored {
			found.OtherBytes = max(found.OtherBytes-bytes, 0)
		}
	}
	return found
}

// useOn returns the Pods of model k on one node.
func useOn(n *wire.NodeState, k int) Use {
	switch at := slices.IndexFunc(n.Uses, func(u wire.NodeUse) bool { return u.Model == k }); {
	case n.Silent:
		return Use{MoreNodes: true, MorePods: true}
	case at >= 0:
		return Use{Pods: int(n.Uses[at].Pods), LastUsed: timeOf(n.Uses[at].LastUsed)}
	case n.MoreUses:
		return Use{MorePods: true, Gaps: []string{cutGap}}
	}
	return Use{}
}

// CompleteText returns the number of whole models, or "?".
func (n Node) CompleteText() string { return countText(n.Complete, n.Silent) }

// StoredText returns how much of the disk Shoal takes, or "?".
func (n Node) StoredText() string {
	if n.Disk.Stored == 0 && n.Complete > 0 { // a peer of 0.6.0 does not say it
		return "?"
	}
	return n.diskText(n.Disk.Stored)
}

// FreeText returns a text such as "80GiB of 500GiB", or "?".
func (n Node) FreeText() string {
	if n.Disk.Size == 0 {
		return "?"
	}
	return words.Bytes(n.Disk.Free) + " of " + words.Bytes(n.Disk.Size)
}

// RoomText returns how much more the node can store if it removes the models that it does not need, or "?".
func (n Node) RoomText() string { return n.diskText(max(n.Disk.Room, 0)) }

func (n Node) diskText(bytes int64) string {
	if n.Disk.Size == 0 {
		return "?"
	}
	return words.Bytes(bytes)
}

// CompareNames compares the names of nodes in natural order: node-2 comes before node-10.
func CompareNames(a, b string) int {
	for x, y := a, b; x != "" && y != ""; {
		restX, restY := strings.TrimLeft(x, "0123456789"), strings.TrimLeft(y, "0123456789")
		digitsX, digitsY := len(x)-len(restX), len(y)-len(restY)
		if digitsX > 0 && digitsY > 0 && digitsX != digitsY {
			return cmp.Compare(digitsX, digitsY) // the longer number is the greater one
		}
		if x[0] != y[0] {
			break
		}
		x, y = x[1:], y[1:]
	}
	return cmp.Compare(a, b)
}
