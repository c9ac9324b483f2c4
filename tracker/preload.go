package tracker

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/rendezvous"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file chooses the nodes that preload a model. The tracker has to choose if the desired set limits the number of nodes
// (NodeCount), or if the model is paused. Otherwise, all listed nodes preload it.

// candidate is what the tracker knows about a node that could preload a model.
type candidate struct {
	lost     bool          // the node has not reported for keepProgress, or has never reported
	silent   bool          // the node has not reported for silentAfter
	complete bool          // the node has the model
	faulty   bool          // the node recently could not store the model, for example because its disk is full
	bytes    int64         // how much of the model the node has
	left     time.Duration // how long the node needs for the rest; 0 if unknown
}

const (
	// silentAfter is how recently a node must have reported to be newly chosen. It is three times the reporting
	// interval of an idle node. A node that was chosen before stays until it is lost, because its peer may only be
	// restarting for an upgrade.
	silentAfter = wire.NodeSilence
	// avoidFaulty is how long the tracker avoids a node that could not store a model. After that, the node may have
	// space again.
	avoidFaulty = 10 * time.Minute
)

// choosePreloadNodes returns the nodes that should preload model m. chosen are the nodes that were chosen before, and state
// returns what is known about a node.
//
// Lost nodes are never chosen, and silent ones only if they were chosen before. While the model is paused, only nodes that
// have it are chosen. If more than m.NodeCount nodes remain, compareCandidates decides.
//
// Example: two of a, b, c and d should preload a model, and a and b were chosen. Now a is lost, c has half of the model, and
// d has nothing. The result is b and c.
func choosePreloadNodes(m *wire.DesiredModel, chosen map[string]bool, state func(node string) candidate) map[string]bool {
	// With 200 models and 5,000 nodes, the full choice is too slow to repeat every second.
	if m.NodeCount > 0 && len(chosen) == m.NodeCount && allCanStay(m, chosen, state) {
		return chosen
	}
	options := make([]option, 0, len(m.Nodes))
	for _, name := range m.Nodes {
		if c := state(name); !c.lost && (!c.silent || chosen[name]) && (!m.Paused || c.complete) {
			options = append(options, option{candidate: c, name: name, chosen: chosen[name]})
		}
	}
	var ahead []option
	for _, o := range options {
		if !o.faulty && (o.chosen || o.bytes > 0) {
			ahead = append(ahead, o)
		}
	}
	if m.NodeCount > 0 && len(ahead) >= m.NodeCount {
		options = ahead // as after a restart. The others cannot win, and ranking them takes seconds
	}
	if m.NodeCount > 0 && len(options) > m.NodeCount {
		rank, names := make(map[string]int, len(options)), make([]string, len(options))
		for i := range options {
			names[i] = options[i].name
		}
		for i, name := range rendezvous.Rank(m.Reference, names) {
			rank[name] = i
		}
		for i := range options {
			options[i].rank = rank[options[i].name]
		}
		slices.SortFunc(options, compareCandidates)
		options = options[:m.NodeCount]
	}
	result := map[string]bool{}
	for i := range options {
		result[options[i].name] = true
	}
	return result
}

// option is a node that can be chosen.
type option struct {
	candidate
	name   string
	chosen bool // before
	rank   int
}

// compareCandidates sorts the best nodes for a model first:
//
//  1. nodes without a fault
//  2. nodes that were chosen before, so that models do not move
//  3. nodes that have more of the model
//  4. nodes that need less time for the rest; an unknown time counts as 0
//  5. by a hash of model and node, so that the choice is the same after a restart of the tracker
func compareCandidates(a, b option) int {
	return cmp.Or(
		compareBool(a.faulty, b.faulty),
		compareBool(!a.chosen, !b.chosen),
		cmp.Compare(b.bytes, a.bytes),
		cmp.Compare(a.left, b.left),
		cmp.Compare(a.rank, b.rank),
	)
}

// compareBool sorts false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// allCanStay reports whether all chosen nodes are still listed, live and able to store the model.
func allCanStay(m *wire.DesiredModel, chosen map[string]bool, state func(node string) candidate) bool {
	for name := range chosen {
		_, listed := slices.BinarySearch(m.Nodes, name)
		if c := state(name); !listed || c.lost || c.faulty || m.Paused && !c.complete {
			return false
		}
	}
	return true
}

// choiceInputs say whether a choice can differ from the last one.
type choiceInputs struct {
	sets    <-chan struct{} // desiredSets.changed
	reports int64           // progressReports.changes
	period  time.Time       // faults end without any report
}

// updatePreloadNodes chooses the nodes for each model where that is necessary. If the choice has changed, it answers the
// long polls of the nodes. It is called every second, and after each change of a desired set.
func (s *Server) updatePreloadNodes() {
	s.choosing.Lock()
	defer s.choosing.Unlock()
	now := s.cfg.Now()
	s.grace.noteMissing(now, s.desired.listedNodes()-s.progress.count())
	if !s.grace.allReported(now) {
		return // nodes that have the model may not have reported yet
	}
	sets, changed := s.desired.withChoices()
	inputs := choiceInputs{changed, s.progress.changes.Load(), now.Truncate(10 * time.Second)}
	if inputs == s.lastChoice {
		return
	}
	s.lastChoice = inputs
	for _, set := range sets {
		next := make(map[int]map[string]bool, len(set.chosen))
		for _, i := range set.choices {
			m := &set.models[i]
			next[i] = choosePreloadNodes(m, set.chosen[i], func(node string) candidate {
				return s.progress.candidate(nodeID{set.cluster, node}, m, now)
			})
		}
		if !maps.EqualFunc(next, set.chosen, maps.Equal) {
			s.desired.setChosen(set, next)
		}
	}
}

// candidate returns what is known about a node as a candidate for model m.
func (p *progressReports) candidate(node nodeID, m *wire.DesiredModel, now time.Time) candidate {
	p.mu.Lock()
	defer p.mu.Unlock()
	r, ok := p.nodes[node]
	c := candidate{lost: !ok}
	if ok {
		c.silent = now.Sub(r.at) > silentAfter
	}
	if at, ok := p.faults[node][m.Name]; ok {
		c.faulty = now.Sub(at) < avoidFaulty
	}
	if has := r.find(m); has != nil {
		c.bytes, c.complete = has.Bytes, has.State == stateReady
		c.left = r.timeLeft(has, m.Tier)
	}
	return c
}
