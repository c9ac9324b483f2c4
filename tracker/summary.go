package tracker

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strconv"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// States in reports: of a model on a node, and of an image in a mirror.
const stateReady, stateFailed = "Ready", "Failed"

// inMemoryShare is the share of a model's bytes that must be in the page cache for the model to count as in memory. It
// is less than 1 because the kernel always evicts and rereads some pages.
const inMemoryShare = 0.99

func isInMemory(m *wire.ModelProgress) bool {
	return m.State == stateReady && m.InMemoryBytes >= 0 && float64(m.InMemoryBytes) >= inMemoryShare*float64(fileBytes(m))
}

// fileBytes returns how much memory all of a model takes. Until a peer has measured
// that, the size of the layers stands for it.
func fileBytes(m *wire.ModelProgress) int64 { return cmp.Or(m.FileBytes, m.Total) }

// hasFailed reports whether a node does not get a model: its last attempt has failed, or it makes no progress.
func hasFailed(m *wire.ModelProgress) bool { return m.State == stateFailed || m.Stuck != "" }

// maxNote and maxFailure are the maximum lengths of the text in a NodeNote. That of a failure ends with the remedy.
// Together with wire.MaxNotes, they keep a ModelStatus below 40 KB.
const maxNote, maxFailure = 300, 800

// modelSummary is a ModelStatus that is being calculated.
type modelSummary struct {
	wire.ModelStatus
	// Sums of the hashed names of the nodes that have the model. They change whenever the list of these nodes changes.
	inMemory, onDisk uint64
	timeLeft         time.Duration // of the slowest node
	noEstimate       bool          // at least one node has no estimate
}

// summarize returns how far the nodes of a cluster are with each model of its desired set.
func summarize(set *desiredSet, reports []*report, now time.Time) []wire.ModelStatus {
	all := make([]modelSummary, len(set.models))
	for i, m := range set.models {
		all[i].Name, all[i].Reference = m.Name, m.Reference
		all[i].Images.References = m.Images
	}
	progress := make([]*wire.ModelProgress, len(set.models)) // of one node, by model
	for _, r := range reports {
		matchModels(set, r, progress)
		silent := r.isSilent(now)
		if wire.IsMirror(r.Node) {
			for k := 0; k < len(all) && !silent; k++ {
				all[k].addMirror(progress[k])
			}
			continue
		}
		for _, m := range r.Mounts { // the Pods of a silent node may still run
			if k, ok := set.find(m.Image); ok {
				all[k].addPod(m.Pod)
			}
		}
		if silent { // what it said last may not be true any more
			for _, k := range set.modelsFor(r.Node) {
				all[k].Silent++
				all[k].addWanted(r, nil, set.models[k].Tier)
			}
			continue
		}
		hash := fnv.New64a()
		_, _ = hash.Write([]byte(r.Node)) // never fails
		node := hash.Sum64()
		for k, m := range progress {
			if m == nil {
				continue
			}
			all[k].addHolder(node, m)
			if m.State != stateReady && !hasFailed(m) {
				all[k].Fetching++
			}
		}
		for _, id := range r.Unused {
			for _, k := range set.byImage[id] {
				if progress[k] == nil {
					all[k].onDisk += node
				}
			}
		}
		for _, k := range set.requested[r.Node] {
			if m := progress[k]; m != nil && hasFailed(m) {
				all[k].FailedRequests = appendNote(all[k].FailedRequests, failureNote(r.Node, m))
			}
		}
		for _, k := range set.modelsFor(r.Node) {
			all[k].addWanted(r, progress[k], set.models[k].Tier)
			countImages(&all[k].Images, r)
		}
	}
	out := make([]wire.ModelStatus, len(all))
	for i := range all {
		out[i] = all[i].status(now)
	}
	for _, m := range set.excess { // controllers of all releases show a MirrorError
		out = append(out, wire.ModelStatus{
			Name: m.Name, Reference: m.Reference, MirrorState: stateFailed, MirrorError: set.whyExcess(),
		})
	}
	return out
}

// noMirrorError is the MirrorError of all models while the region has no mirror.
const noMirrorError = "no mirror reports to the region's tracker: check that the region's mirror runs"

// summarizeRegion sums up the reports of mirrors, and the problems that concern all models. mirrorsDue is when every
// running mirror has reported to this tracker. The result may change after validUntil without any new report; the zero
// time means never.
func summarizeRegion(reports []*report, mirrorsDue, now time.Time) (region wire.RegionStatus, validUntil time.Time) {
	expiresAt := func(t time.Time) {
		if !now.After(t) && (validUntil.IsZero() || t.Before(validUntil)) {
			validUntil = t
		}
	}
	expiresAt(mirrorsDue)
	for _, r := range reports {
		if r.isSilent(now) {
			continue
		}
		expiresAt(r.validUntil())
		if wire.IsMirror(r.Node) {
			region.Mirrors++
			addReporter(&region.FullMirrors, r, wire.ProblemMirrorFull)
			addReporter(&region.RefusingMirrors, r, wire.ProblemMirrorRefuses)
		} else {
			addReporter(&region.IsolatedNodes, r, wire.ProblemPeersUnreachable)
		}
	}
	region.NoMirror = region.Mirrors == 0 && now.After(mirrorsDue)
	return region, validUntil
}

// addReporter counts the sender of r if it reports a problem with this reason.
func addReporter(all *wire.Reporters, r *report, reason string) {
	i := slices.IndexFunc(r.Problems, func(p wire.Problem) bool { return p.Reason == reason })
	if i < 0 {
		return
	}
	countReporter(all, r.Node, r.Problems[i].Message)
}

func countReporter(all *wire.Reporters, node, message string) {
	if all.Count++; all.Count == 1 {
		all.First = wire.NodeNote{Node: node, Message: message}
	}
}

// matchModels sets progress[k] to what r says about model k of the set, or to nil. Both lists are sorted by name, so
// each match usually follows the previous one, and needs no search. This matters with 200 models on 5,000 nodes.
func matchModels(set *desiredSet, r *report, progress []*wire.ModelProgress) {
	clear(progress)
	next := 0
	for i := range r.Models {
		k, ok := next, next < len(set.models) && set.models[next].Name == r.Models[i].Name
		if !ok {
			k, ok = set.find(r.Models[i].Name)
		}
		next = k + 1
		if ok && set.models[k].Reference == r.Models[i].Reference {
			progress[k] = &r.Models[i]
		}
	}
}

// status returns the finished ModelStatus.
func (s *modelSummary) status(now time.Time) wire.ModelStatus {
	if s.inMemory != 0 || s.onDisk != 0 {
		s.HoldersRevision = strconv.FormatUint(s.inMemory, 36) + "-" + strconv.FormatUint(s.onDisk, 36)
	}
	if s.timeLeft > 0 && !s.noEstimate {
		s.ReadyAt = now.Add(s.timeLeft).Truncate(time.Second)
	}
	return s.ModelStatus
}

func (s *modelSummary) addPod(name string) {
	if s.PodCount++; len(s.Pods) < wire.MaxNotes {
		s.Pods = append(s.Pods, name)
	}
}

// addMirror adds what a mirror says about the image. If one mirror can read it, the others do not matter.
func (s *modelSummary) addMirror(m *wire.ModelProgress) {
	if m != nil && s.MirrorState != stateReady && (m.State == stateReady || m.State == stateFailed) {
		s.MirrorState, s.MirrorError = m.State, ""
		if m.State == stateFailed {
			s.MirrorError = m.Error
		}
	}
}

// addHolder adds a node that has the model, whether or not it should preload it. node is the hash of its name.
func (s *modelSummary) addHolder(node uint64, m *wire.ModelProgress) {
	switch {
	case m.State != stateReady:
	case isInMemory(m):
		s.inMemory += node
	default:
		s.onDisk += node
	}
}

// addWanted adds a node that should preload the model. m is nil if the node has not begun, or is silent.
func (s *modelSummary) addWanted(r *report, m *wire.ModelProgress, tier string) {
	s.Wanted++
	if m == nil {
		s.noEstimate = true
		return
	}
	switch {
	case m.State == stateReady:
		s.OnDisk++
		if isInMemory(m) {
			s.InMemory++
		}
		if m.SecondCopy != "" {
			countReporter(&s.SecondCopies, r.Node, m.SecondCopy)
		}
	case hasFailed(m):
		s.Failed++
		s.Failures = appendNote(s.Failures, failureNote(r.Node, m))
		return
	default:
		if r.Throttled != "" {
			s.Throttled++
			s.ThrottledNodes = appendNote(s.ThrottledNodes, wire.NodeNote{Node: r.Node, Message: r.Throttled})
		}
	}
	left := r.timeLeft(m, tier)
	s.timeLeft = max(s.timeLeft, left)
	s.noEstimate = s.noEstimate || left == 0 && m.State != stateReady
}

func failureNote(node string, m *wire.ModelProgress) wire.NodeNote {
	return wire.NodeNote{Node: node, Message: m.Error[:min(len(m.Error), maxFailure)], Reason: m.Stuck}
}

// appendNote appends a note if there are fewer than wire.MaxNotes.
func appendNote(notes []wire.NodeNote, note wire.NodeNote) []wire.NodeNote {
	if len(notes) >= wire.MaxNotes {
		return notes
	}
	return append(notes, note)
}
