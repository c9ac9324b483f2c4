// Package nodeview brings the tracker's list of nodes and their models to people. shoal dashboard, shoal status
// and shoal doctor read it with a Client, and the controller runs the Server of its package nodeserver:
//
//	Client ──▶ API server (proxy) ──▶ Server ──▶ tracker
//	                                    └──▶ Client ──▶ API server of a member ──▶ Server ──▶ tracker
//
// Kubernetes decides who may read it: callers need a token of the ServiceAccount shoal-viewer (docs/adr/0023). Nothing is
// read while nobody looks, and an error replaces the last answer.
package nodeview

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/shoal-project/shoal/tracker/wire"
)

// Fleet is the answer of a Server.
type Fleet struct {
	// Version is the release of the controller that has answered.
	Version string `json:"version"`
	// Clusters are sorted by name.
	Clusters []Cluster `json:"clusters"`
}

// Cluster has the nodes of one cluster, or why they are not known.
type Cluster struct {
	Name string `json:"name"`
	// Own means that it is the cluster of the controller that has answered.
	Own bool `json:"own,omitempty"`
	// ControllerVersion is the release of its controller.
	ControllerVersion string `json:"controllerVersion,omitempty"`
	Error             string `json:"error,omitempty"`
	// Indirect means that Error is no fault: the hub reaches the cluster through an engine.
	Indirect bool `json:"indirect,omitempty"`
	wire.NodesReply
}

// Parse decodes a Fleet. Its lists fit each other, so that callers can use their indexes.
func Parse(raw []byte) (Fleet, error) {
	var f Fleet
	if err := json.Unmarshal(raw, &f); err != nil {
		return Fleet{}, fmt.Errorf("the controller's answer: %w", err)
	}
	if f.Version == "" {
		return Fleet{}, errors.New("the answer is not that of Shoal's controller")
	}
	for _, c := range f.Clusters {
		if err := check(&c.NodesReply); err != nil {
			return Fleet{}, fmt.Errorf("the controller's answer: %w", err)
		}
	}
	return f, nil
}

func check(reply *wire.NodesReply) error {
	for _, n := range reply.Nodes {
		if len(n.Places) != len(reply.Models) {
			return fmt.Errorf("node %.100q has %d places for %d models", n.Name, len(n.Places), len(reply.Models))
		}
		isUnknown := func(model int) bool { return model < 0 || model >= len(reply.Models) }
		if slices.ContainsFunc(n.Transfers, func(t wire.Transfer) bool { return isUnknown(t.Model) }) ||
			slices.ContainsFunc(n.Uses, func(u wire.NodeUse) bool { return isUnknown(u.Model) }) {
			return fmt.Errorf("node %.100q has a transfer or a use of an unknown model", n.Name)
		}
	}
	return nil
}

// RoomLeft returns how much more a node can store after it has fetched the models that it has not begun yet.
func (c *Cluster) RoomLeft(n *wire.NodeState) int64 {
	room := n.Disk.Room
	for k, m := range c.Models {
		if wire.Place(n.Places[k]) == wire.PlaceWanted {
			room -= m.Bytes
		}
	}
	return room
}

// Problem is a problem of one or more nodes or mirrors.
type Problem struct {
	Reason string
	Nodes  []string
	// Message is that of the first node.
	Message string
	// StopsPods means that the first node names Pods that the problem concerns.
	StopsPods bool

	model string
}

// ReasonSilent is the Reason of nodes that have stopped reporting.
const ReasonSilent = "Silent"

// Problems returns the problems of the cluster's nodes and mirrors, one for each reason and model.
func (c *Cluster) Problems() (all []Problem) {
	add := func(node string, found wire.Problem) {
		i := slices.IndexFunc(all, func(p Problem) bool { return p.Reason == found.Reason && p.model == found.Model })
		switch {
		case i < 0:
			all = append(all, Problem{found.Reason, []string{node}, found.Message, found.Pods != "", found.Model})
		case all[i].Nodes[len(all[i].Nodes)-1] != node:
			all[i].Nodes = append(all[i].Nodes, node)
		}
	}
	for _, n := range slices.Concat(c.Nodes, c.Mirrors) {
		if n.Silent {
			if !wire.IsMirror(n.Name) { // a mirror that was replaced by one with another name is no problem
				add(n.Name, wire.Problem{Reason: ReasonSilent, Message: Silence})
			}
			continue
		}
		for _, p := range n.Problems {
			add(n.Name, p)
		}
	}
	return all
}
