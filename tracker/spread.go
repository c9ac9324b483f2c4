package tracker

import (
	"cmp"

	"github.com/shoal-project/shoal/tracker/wire"
)

// addEarlier counts a node for each model of which it has only an earlier version.
func addEarlier(all []wire.ModelUse, set *desiredSet, r *report) {
	for i := range r.Models {
		m := &r.Models[i]
		k, ok := set.find(m.Name)
		if !ok {
			continue
		}
		hasNotBegun := m.State == stateReady && m.Reference != set.models[k].Reference
		if m.HasEarlier || hasNotBegun {
			all[k].Earlier++
		}
	}
}

// addMissing adds the nodes that models name, and that do not report. In Kubernetes, nobody has typed
// these names, and they include nodes that run no peer on purpose.
func addMissing(all []wire.ModelUse, set *desiredSet, reports []*report) {
	if set.cluster != "" {
		return
	}
	reporting := make(map[string]bool, len(reports))
	for _, r := range reports {
		reporting[r.Node] = true
	}
	for k, m := range set.models {
		var missing []string
		for _, node := range m.Nodes {
			if !reporting[node] {
				missing = append(missing, node)
			}
		}
		spare := max(0, len(m.Nodes)-cmp.Or(m.NodeCount, len(m.Nodes)))
		if n := len(missing) - spare; n > 0 {
			all[k].Missing, all[k].FirstMissing = int32(n), missing[0]
		}
	}
}
