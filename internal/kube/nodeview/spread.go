package nodeview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Spread says how far the nodes are with one model. The web page and shoal desired show its State.
type Spread struct {
	// Places counts the nodes. Those that the model names, and that do not report, are PlaceUnknown.
	Places map[wire.Place]int
	// Arrived is how many copies the arriving bytes make: 1.5 for two nodes at 75 %.
	Arrived                float64
	Reference, MirrorError string
	// IsRead means that a mirror or node has read the image.
	IsRead bool
	// Partial means that nodes may be missing. FromStatus means that a ModelDistribution's counts stand in for them.
	Partial, FromStatus bool

	earlier, silent, missing   int
	firstMissing, firstFailure string
}

// State is a Spread in a few words.
type State string

// The values of State.
const (
	StateFailed   State = "Failed"
	StateUnknown  State = "Unknown"  // a node that has or should have the model does not report
	StateUpdating State = "Updating" // nodes have an earlier version meanwhile
	StateArriving State = "Arriving"
	StateUnlisted State = "Not known" // the list of nodes is incomplete
	StateNowhere  State = "On no node"
	StateReady    State = "Ready"
)

// NoSuchNode is the message about a node that a model names, and NoDesired that about a wire.NodesReply.NoDesired.
const (
	NoSuchNode = "no node with this name reports: correct the name, or start shoal peer there"
	NoDesired  = "its tracker does not know the desired set yet. The nodes keep the models that they have. " +
		"The controller writes the set again. Without a controller, run shoal desired FILE"
)

// Spread returns the model with this name on the nodes.
func (f Fleet) Spread(name string) Spread {
	s := Spread{Places: map[wire.Place]int{}}
	for i := range f.Clusters {
		c := &f.Clusters[i]
		if k, ok := c.findModel(name); ok {
			s.add(c, k)
		}
	}
	return s
}

// SpreadOf returns the model of d. Where a cluster lists no nodes, the counts of d's status stand in.
func (f Fleet) SpreadOf(d *v1alpha1.ModelDistribution) Spread {
	s := Spread{Places: map[wire.Place]int{}}
	for _, status := range d.Status.Clusters {
		c := f.cluster(status.Name)
		if k, ok := c.findModel(status.Replica); ok {
			s.add(c, k)
		} else if status.Replica != "" && (!c.Settled || status.Ready) {
			s.addStatus(status, len(f.Clusters) > 0 && c.Fails())
		}
	}
	return s
}

// add adds model k of a cluster.
func (s *Spread) add(c *Cluster, k int) {
	m := c.Models[k]
	s.Reference, s.MirrorError = m.Reference, cmp.Or(s.MirrorError, m.MirrorError)
	s.Partial = s.Partial || !c.Settled
	s.earlier += int(m.Earlier)
	if c.Settled && m.Missing > 0 {
		s.missing, s.firstMissing = s.missing+int(m.Missing), m.FirstMissing
		s.Places[wire.PlaceUnknown] += int(m.Missing)
	} else {
		s.Places[wire.PlaceWanted] += int(m.Missing) // their first reports may still come
	}
	for i := range c.Nodes {
		n := &c.Nodes[i]
		place := wire.Place(n.Places[k])
		if place == wire.PlaceNone {
			continue
		}
		if s.Places[place]++; n.Silent {
			s.silent++
		}
		switch at := slices.IndexFunc(n.Transfers, func(t wire.Transfer) bool { return t.Model == k }); {
		case at < 0:
		case place == wire.PlaceFailed:
			s.firstFailure = cmp.Or(s.firstFailure, n.Name+": "+n.Transfers[at].Error)
		case n.Transfers[at].Total > 0:
			s.Arrived += float64(n.Transfers[at].Bytes) / float64(n.Transfers[at].Total)
		}
	}
	s.IsRead = s.IsRead || m.MirrorReads || m.Bytes > 0 || s.Complete() > 0
}

// Fails reports whether the cluster should list its nodes, and does not.
func (c Cluster) Fails() bool { return c.Error != "" && !c.Indirect }

// addStatus adds the counts of a cluster that lists no nodes. If it fails, nothing shows that the model still arrives there.
func (s *Spread) addStatus(status v1alpha1.ClusterStatus, fails bool) {
	n := status.Nodes
	s.Partial, s.FromStatus = true, s.FromStatus || n.Wanted > 0
	if status.Unreachable {
		s.Places[wire.PlaceUnknown] += int(n.Wanted)
		return
	}
	s.Places[wire.PlaceMemory] += int(n.InMemory)
	s.Places[wire.PlaceDisk] += int(n.OnDisk - n.InMemory)
	s.Places[wire.PlaceFailed] += int(n.Failed)
	rest := wire.PlaceWanted
	if fails {
		rest = wire.PlaceUnknown
	}
	s.Places[rest] += int(max(0, n.Wanted-n.OnDisk-n.Failed))
}

// Complete returns how many nodes have all of the model.
func (s Spread) Complete() int { return s.Places[wire.PlaceMemory] + s.Places[wire.PlaceDisk] }

// Wanted returns how many nodes have the model, or should have it.
func (s Spread) Wanted() (sum int) {
	for _, n := range s.Places {
		sum += n
	}
	return sum
}

// State returns the most urgent state that applies. A model is Ready only if a node has it.
func (s Spread) State() State {
	switch lacking := s.Complete() < s.Wanted(); {
	case s.MirrorError != "" || s.Places[wire.PlaceFailed] > 0:
		return StateFailed
	case s.Places[wire.PlaceUnknown] > 0:
		return StateUnknown
	case lacking && s.earlier > 0:
		return StateUpdating
	case lacking:
		return StateArriving
	case s.Complete() > 0:
		return StateReady
	case s.Partial:
		return StateUnlisted
	}
	return StateNowhere
}

// Version returns the tag of the reference, or the beginning of its digest.
func (s Spread) Version() string {
	name, digest, _ := strings.Cut(s.Reference, "@")
	_, tag, _ := strings.Cut(name[strings.LastIndexByte(name, '/')+1:], ":")
	return cmp.Or(tag, words.Digest(digest), "latest")
}

// Count returns a sentence such as "3 of 4 nodes have v2."
func (s Spread) Count(version string) string {
	switch {
	case s.Wanted() > 0:
		return words.NodesHave(s.Complete(), s.Wanted()) + " " + version + "."
	case s.Partial:
		return "Its nodes are not known."
	}
	return "No node has it, or fetches it."
}

// Failure returns why the state is StateFailed, or "".
func (s Spread) Failure() string {
	switch failed := s.Places[wire.PlaceFailed]; {
	case s.MirrorError != "":
		return "The mirror cannot read it: " + s.MirrorError
	case failed > 0:
		return strings.TrimSpace(words.Count(failed, "node", "nodes") + " cannot get it. " + s.firstFailure)
	}
	return ""
}

// Notes returns sentences about the nodes that Count leaves out.
func (s Spread) Notes() (all []string) {
	if s.earlier > 0 {
		all = append(all, words.Count(s.earlier, "node still has", "nodes still have")+" an earlier version.")
	}
	if s.silent > 0 {
		all = append(all, words.Count(s.silent, "node has", "nodes have")+" stopped reporting.")
	}
	if s.missing == 1 {
		all = append(all, s.firstMissing+": "+NoSuchNode+".")
	} else if s.missing > 1 {
		all = append(all, fmt.Sprintf("%s and %d more: %s.", s.firstMissing, s.missing-1, NoSuchNode))
	}
	return all
}
