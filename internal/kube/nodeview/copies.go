package nodeview

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Copy is one model on one node. The web page and shoal status --nodes show the same texts for it.
type Copy struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	Model   string `json:"-"`
	// State is the result of StateOf.
	State string `json:"state"`
	// Bytes of Total are on the node. Both are 0 while they are not known.
	Bytes int64 `json:"bytes"`
	Total int64 `json:"total"`
	// These are set while the model arrives. Holders counts the other nodes that have all or a part of it.
	BytesPerSecond int64  `json:"bytesPerSecond,omitempty"`
	SecondsLeft    int64  `json:"secondsLeft,omitempty"`
	PeerBytes      int64  `json:"peerBytes,omitempty"`
	RegistryBytes  int64  `json:"registryBytes,omitempty"`
	Holders        int    `json:"holders,omitempty"`
	Message        string `json:"message,omitempty"`

	Place wire.Place `json:"-"`
}

// StateOf returns a place in words.
func StateOf(p wire.Place) string {
	switch p {
	case wire.PlaceNone:
		return "absent"
	case wire.PlaceWanted:
		return "waiting"
	case wire.PlaceArriving:
		return "arriving"
	case wire.PlaceDisk:
		return "on disk"
	case wire.PlaceMemory:
		return "in memory"
	case wire.PlaceFailed:
		return "failed"
	}
	return "unknown"
}

func isComplete(p wire.Place) bool { return p == wire.PlaceMemory || p == wire.PlaceDisk }

// Silence is the message about a node that has stopped reporting.
const Silence = "its peer has stopped reporting: check the node, and its Pod of the DaemonSet shoal-peer"

// Copies returns the copies for which keep is true, by node and model. It leaves out models that a node neither has nor needs.
func (c *Cluster) Copies(keep func(model string, place wire.Place) bool) []Copy {
	holders := c.countHolders()
	var all []Copy
	for i := range c.Nodes {
		n := &c.Nodes[i]
		for k, m := range c.Models {
			if place := wire.Place(n.Places[k]); place != wire.PlaceNone && keep(m.Name, place) {
				all = append(all, c.copyOn(n, k, holders[k]))
			}
		}
	}
	return all
}

// copyOn returns model k on a node. holders is its result of countHolders.
func (c *Cluster) copyOn(n *wire.NodeState, k, holders int) Copy {
	m, place := c.Models[k], wire.Place(n.Places[k])
	one := Copy{Cluster: c.Name, Node: n.Name, Model: m.Name, State: StateOf(place), Place: place}
	switch place {
	case wire.PlaceMemory, wire.PlaceDisk:
		one.Bytes, one.Total = m.Bytes, m.Bytes
	case wire.PlaceUnknown:
		one.Message = Silence
	}
	if at := slices.IndexFunc(n.Transfers, func(t wire.Transfer) bool { return t.Model == k }); at >= 0 {
		one.addTransfer(n.Transfers[at], holders, n.Throttled)
	}
	return one
}

// countHolders returns for each model how many nodes have all or a part of it.
func (c *Cluster) countHolders() []int {
	holders := make([]int, len(c.Models))
	for i := range c.Nodes {
		for k, place := range []wire.Place(c.Nodes[i].Places) {
			if isComplete(place) {
				holders[k]++
			}
		}
		for _, t := range c.Nodes[i].Transfers {
			if t.Bytes > 0 {
				holders[t.Model]++
			}
		}
	}
	return holders
}

func (c *Copy) addTransfer(t wire.Transfer, holders int, throttled string) {
	c.Bytes, c.Total, c.Message = t.Bytes, t.Total, t.Error
	if c.Place != wire.PlaceArriving {
		return
	}
	c.BytesPerSecond, c.SecondsLeft, c.PeerBytes, c.RegistryBytes = t.BytesPerSecond, t.SecondsLeft, t.PeerBytes, t.RegistryBytes
	if c.Holders = holders; t.Bytes > 0 {
		c.Holders-- // the node itself
	}
	if throttled != "" {
		c.Message = cmp.Or(c.Message, "slowed down: "+throttled)
	}
}

// Progress returns a text such as "4GiB of 16GiB", or "" if the size is not known.
func (c Copy) Progress() string {
	if c.Total == 0 {
		return ""
	}
	return words.Bytes(c.Bytes) + " of " + words.Bytes(c.Total)
}

// Rate returns a text such as "200MiB/s", or "".
func (c Copy) Rate() string {
	if c.BytesPerSecond == 0 {
		return ""
	}
	return words.Bytes(c.BytesPerSecond) + "/s"
}

// Left returns a text such as "2m10s", or "" if there is no estimate.
func (c Copy) Left() string {
	if c.SecondsLeft == 0 {
		return ""
	}
	return duration.HumanDuration(time.Duration(c.SecondsLeft) * time.Second)
}

// From returns a text such as "3 nodes, 75% from peers", or "" if the model is not arriving.
func (c Copy) From() string {
	if c.Place != wire.PlaceArriving {
		return ""
	}
	text := "only the mirror"
	if c.Holders > 0 {
		text = words.Count(c.Holders, "node", "nodes")
	}
	if c.PeerBytes > 0 {
		text += fmt.Sprintf(", %.0f%% from peers", 100*float64(c.PeerBytes)/float64(c.PeerBytes+c.RegistryBytes))
	}
	return text
}
