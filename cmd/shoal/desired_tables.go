package main

import (
	"cmp"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// States of a model on a node. Nodes report stateReady themselves. stateUnknown replaces the last state of a silent node.
const stateReady, stateUnknown = "Ready", "Unknown"

// desiredTables returns a table of the desired models, one with a line for each model on each node, and one of
// the nodes' problems. region has the models outside of Kubernetes, whose states are those of the web page.
func desiredTables(models []wire.DesiredModel, nodes []wire.Progress, region nodeview.Fleet) string {
	desired := [][]string{{"MODEL", "REFERENCE", "TIER", "NODES", "STATE"}}
	for _, m := range models {
		on := cmp.Or(strings.Join(m.Nodes, ","), "none")
		if m.AllNodes {
			on = "all"
		}
		var state nodeview.State
		if spread := region.Spread(m.Name); m.Cluster == "" && spread.Reference == m.Reference {
			state = spread.State()
		}
		desired = append(desired, []string{path.Join(m.Cluster, m.Name), m.Reference, cmp.Or(m.Tier, wire.TierDisk), on, string(state)})
	}
	rows := [][]string{{"NODE", "MODEL", "IMAGE", "STATE", "ON DISK", "IN MEMORY", "FROM REGISTRY", "FROM PEERS", "SECONDS", "ERROR OR NOTE"}}
	reporting := map[string]bool{}
	for _, n := range nodes {
		name := path.Join(n.Cluster, n.Node)
		reporting[name] = true
		for _, m := range n.Models {
			state, note := stateOf(n, m)
			inMemory := ""
			if m.InMemoryBytes >= 0 {
				inMemory = words.Bytes(m.InMemoryBytes)
			}
			rows = append(rows, []string{
				name, m.Name, words.Digest(m.Digest), state, words.Bytes(m.Bytes) + " of " + words.Bytes(m.Total), inMemory,
				words.Bytes(m.RegistryBytes), words.Bytes(m.PeerBytes), fmt.Sprintf("%.1f", m.Seconds), note,
			})
		}
	}
	for _, m := range models {
		for _, n := range m.Nodes {
			if name := path.Join(m.Cluster, n); !reporting[name] {
				rows = append(rows, []string{name, m.Name, "", stateUnknown, "", "", "", "", "", nodeview.NoSuchNode})
			}
		}
	}
	return words.Table(desired) + "\n" + words.Table(rows) + problemsTable(nodes)
}

// problemsTable returns the problems of the nodes after an empty line, or "" if there are none.
func problemsTable(nodes []wire.Progress) string {
	rows := [][]string{{"NODE", "PROBLEM", "CAUSE AND REMEDY"}}
	for _, n := range nodes {
		for _, p := range n.Problems {
			// Only a controller knows which version of containerd a node has.
			if p.ContainerdBefore == "" && p.ContainerdSince == "" {
				rows = append(rows, []string{path.Join(n.Cluster, n.Node), p.Reason, p.Message})
			}
		}
	}
	if len(rows) == 1 {
		return ""
	}
	return "\n" + words.Table(rows)
}

// stateOf returns the state of a model on a node, and a note about problems.
func stateOf(n wire.Progress, m wire.ModelProgress) (state, note string) {
	age := time.Duration(n.AgeMS) * time.Millisecond
	silence := wire.NodeSilence
	if wire.IsMirror(n.Node) {
		silence = wire.MirrorSilence
	}
	switch note = cmp.Or(m.Error, m.Note); {
	case age > silence:
		return stateUnknown, fmt.Sprintf("no report for %.0f s, %s before: check whether the node runs", age.Seconds(), m.State)
	case n.Throttled != "" && m.State != stateReady:
		return m.State, strings.TrimSuffix("slowed down, because "+n.Throttled+"; "+note, "; ")
	}
	return m.State, note
}
