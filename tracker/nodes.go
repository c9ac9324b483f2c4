package tracker

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// Callers reuse a wire.NodesReply for reusePerPlace for each model on each node, within minReuse and maxReuse. The
// tracker's own work grows with the same product, so these replies stay a small share of it. Example: with 50 models on
// 1,000 nodes, a reply is reused for 3 s.
const (
	reusePerPlace      = 60 * time.Microsecond
	minReuse, maxReuse = 500 * time.Millisecond, 30 * time.Second
)

// getNodes handles GET /v1/nodes.
func (s *Server) getNodes(w http.ResponseWriter, _ *http.Request, who caller) error {
	now := s.cfg.Now()
	set := s.desired.get(who.id.Cluster)
	reply := describeNodes(cmp.Or(set, &desiredSet{}), s.progress.inCluster(who.id.Cluster), now)
	reply.NoDesired = set == nil
	reply.Version, reply.Settled = s.cfg.Version, s.grace.allReported(now)
	reply.RegionNodes = s.progress.count()
	return writeJSON(w, http.StatusOK, reply)
}

// describeNodes returns where the models of a desired set are.
func describeNodes(set *desiredSet, reports []*report, now time.Time) wire.NodesReply {
	reuse := time.Duration(len(reports)*len(set.models)) * reusePerPlace
	reply := wire.NodesReply{ReuseMS: min(max(reuse, minReuse), maxReuse).Milliseconds()}
	for _, m := range set.models {
		reply.Models = append(reply.Models, wire.ModelUse{Name: m.Name, Reference: m.Reference})
	}
	mirrors := make([]modelSummary, len(set.models))
	progress := make([]*wire.ModelProgress, len(set.models)) // of one node, by model
	twins := twinsIn(set)
	transfersPerNode := max(2, wire.MaxTransfers/max(1, len(reports)))
	for _, r := range reports {
		matchModels(set, r, progress)
		node := wire.NodeState{Name: r.Node, Version: r.Version, Silent: r.isSilent(now), Disk: r.Disk, Problems: r.Problems}
		if wire.IsMirror(r.Node) {
			for k := 0; k < len(mirrors) && !node.Silent; k++ {
				mirrors[k].addMirror(progress[k])
			}
			if !node.Silent {
				node.Flows = flowsOfModels(set, r.Flows)
			}
			reply.Mirrors = append(reply.Mirrors, node)
			continue
		}
		node.Places = placesOn(set, twins, r, progress, node.Silent)
		node.Uses = addPods(reply.Models, set, r, progress, node.Silent)
		if !node.Silent {
			node.Throttled, node.Transfers = r.Throttled, r.transfers(progress, transfersPerNode)
			node.Received = addCopies(reply.Models, progress)
			addEarlier(reply.Models, set, r)
		}
		reply.Nodes = append(reply.Nodes, node)
	}
	for i := range reply.Nodes {
		limitUses(&reply.Nodes[i], reply.Models, max(2, wire.MaxNodeUses/len(reports)))
	}
	for k := range mirrors {
		reply.Models[k].MirrorError, reply.Models[k].MirrorReads = mirrors[k].MirrorError, mirrors[k].MirrorState == stateReady
	}
	addMissing(reply.Models, set, reports)
	return reply
}

// twinsIn returns for each model all models with its image.
func twinsIn(set *desiredSet) [][]int {
	twins := make([][]int, len(set.models))
	for _, models := range set.byImage {
		for _, k := range models {
			twins[k] = models
		}
	}
	return twins
}

// placesOn returns wire.NodeState.Places. progress is the result of matchModels.
func placesOn(set *desiredSet, twins [][]int, r *report, progress []*wire.ModelProgress, silent bool) string {
	places := make([]byte, len(set.models))
	for k := range places {
		places[k] = byte(wire.PlaceNone)
	}
	mark := func(k int, place wire.Place) {
		if silent {
			place = wire.PlaceUnknown
		}
		places[k] = byte(place)
	}
	for _, k := range append(set.modelsFor(r.Node), set.requested[r.Node]...) {
		mark(k, wire.PlaceWanted)
	}
	for _, id := range r.Unused {
		for _, k := range set.byImage[id] {
			mark(k, wire.PlaceDisk)
		}
	}
	for k, m := range progress {
		if m == nil {
			continue
		}
		mark(k, placeOf(m))
		for _, twin := range twins[k] { // r.Unused lacks an image that the node reports under another name
			if progress[twin] == nil && m.State == stateReady {
				mark(twin, placeOf(m))
			}
		}
	}
	return string(places)
}

func placeOf(m *wire.ModelProgress) wire.Place {
	switch {
	case isInMemory(m):
		return wire.PlaceMemory
	case m.State == stateReady:
		return wire.PlaceDisk
	case hasFailed(m):
		return wire.PlaceFailed
	}
	return wire.PlaceArriving
}

// addCopies adds what one node says about its copies, and returns what it has received.
func addCopies(all []wire.ModelUse, progress []*wire.ModelProgress) (sum wire.Received) {
	counted := map[string]bool{} // models with one image report the same transfer
	for k, m := range progress {
		if m == nil {
			continue
		}
		all[k].Bytes = max(all[k].Bytes, m.Total)
		all[k].WaitingPods += m.WaitingPods
		received := wire.Received{RegistryBytes: m.RegistryBytes, PeerBytes: m.PeerBytes}
		all[k].Add(received)
		if image := cmp.Or(m.Digest, m.Reference); received != (wire.Received{}) && !counted[image] {
			counted[image] = true
			sum.Add(received)
		}
	}
	return sum
}

// addPods adds the Pods of one node, and returns its uses. Of a silent node, only the times count.
func addPods(all []wire.ModelUse, set *desiredSet, r *report, progress []*wire.ModelProgress, silent bool) []wire.NodeUse {
	uses := make(map[int]wire.Use, len(r.Uses))
	for k, m := range progress {
		if m != nil && m.Pods > 0 { // peers of 0.6.0 report no Uses
			uses[k] = wire.Use{Pods: m.Pods}
		}
	}
	for _, use := range r.Uses {
		if k, ok := set.find(use.Model); ok {
			uses[k] = use
		}
	}
	var list []wire.NodeUse
	for k, use := range uses {
		one := wire.NodeUse{Model: k, Pods: use.Pods, LastUsed: use.Ended}
		if use.Pods > 0 {
			one.LastUsed = r.at.Unix()
		}
		all[k].LastUsed = max(all[k].LastUsed, one.LastUsed)
		if !silent {
			all[k].Pods += use.Pods
			list = append(list, one)
		}
	}
	return list
}

// limitUses keeps the uses of the largest models that a node has, or whose Pods have an earlier image.
func limitUses(node *wire.NodeState, models []wire.ModelUse, limit int) {
	uses := slices.DeleteFunc(node.Uses, func(u wire.NodeUse) bool {
		return u.Pods == 0 && wire.Place(node.Places[u.Model]) == wire.PlaceNone
	})
	slices.SortFunc(uses, func(a, b wire.NodeUse) int {
		return cmp.Or(cmp.Compare(models[b.Model].Bytes, models[a.Model].Bytes), cmp.Compare(a.Model, b.Model))
	})
	node.Uses, node.MoreUses = uses[:min(len(uses), limit)], len(uses) > limit
}

// transfers describes at most limit models that are not ready.
func (r *report) transfers(progress []*wire.ModelProgress, limit int) (all []wire.Transfer) {
	for k, m := range progress {
		if m == nil || m.State == stateReady || len(all) == limit {
			continue
		}
		t := wire.Transfer{
			Model: k, Bytes: m.Bytes, Total: m.Total, RegistryBytes: m.RegistryBytes, PeerBytes: m.PeerBytes, Error: m.Error,
		}
		if !hasFailed(m) {
			perSecond := r.rates[m.Name].perSecond
			if perSecond == 0 { // the first measurement takes minRateTime
				perSecond = float64(m.RegistryBytes+m.PeerBytes) / max(m.Seconds, 1)
			}
			t.BytesPerSecond = int64(perSecond)
		}
		if missing := m.Total - m.Bytes; missing > 0 && t.BytesPerSecond > 0 && m.Error == "" {
			t.SecondsLeft = min(missing/t.BytesPerSecond+1, int64(maxTimeLeft/time.Second))
		}
		all = append(all, t)
	}
	return all
}
