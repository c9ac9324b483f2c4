package page

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/distribution"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/terminal/table"
	"github.com/shoal-project/shoal/tracker/wire"
)

// tone is the colour of a text. The text never depends on it.
type tone string

const toneGood, toneBusy, toneBad, tonePlain tone = "good", "busy", "bad", "plain"

// model is a ModelDistribution, or a model that only the nodes know.
type model struct {
	ID    string // its name on the nodes
	Name  string
	Bytes int64
	// Label is the phase, or a word like it.
	Label           string
	Tone            tone
	Summary, Advice string
	Steps           []distribution.Step
	Counts          counts
	// FromStatus means that Counts has numbers from the status, because the nodes of a cluster are not known.
	FromStatus bool

	distribution      *v1alpha1.ModelDistribution // may be nil
	reference         string
	mirrorError       string
	pods, waitingPods int
	seen              bool // a tracker lists it
}

// urgency is lowest for the models that a person should see first.
func (m *model) urgency() int {
	return slices.Index([]tone{toneBad, toneBusy, tonePlain, toneGood}, m.Tone)
}

// obstacle returns what holds the model back. The summary of a model that is Ready begins with what works.
func (m *model) obstacle() string {
	isReady := m.distribution != nil && m.distribution.Status.Phase == v1alpha1.PhaseReady
	for _, step := range m.Steps {
		if isReady && step.State == distribution.StepBlocked && len(step.Lines) > 0 {
			return step.Lines[len(step.Lines)-1]
		}
	}
	return m.Summary
}

// counts are numbers of nodes.
type counts map[wire.Place]int

// place is a wire.Place as the page shows it.
type place struct {
	wire.Place
	Class, Symbol string
}

// Text returns the place in words.
func (p place) Text() string { return nodeview.StateOf(p.Place) }

// places returns all places but PlaceNone, in the order of the legend.
func places() []place {
	return []place{
		{wire.PlaceMemory, "memory", "●"}, {wire.PlaceDisk, "disk", "○"}, {wire.PlaceArriving, "arriving", "↓"},
		{wire.PlaceWanted, "waiting", "…"}, {wire.PlaceFailed, "failed", "✕"}, {wire.PlaceUnknown, "unknown", "?"},
	}
}

// share is a part of a bar. From and Width are percentages.
type share struct {
	place
	Count       int
	From, Width float64
}

// Shares returns the places that have nodes.
func (c counts) Shares() (all []share) {
	var sum int
	for _, p := range places() {
		sum += c[p.Place]
	}
	var from float64
	for _, p := range places() {
		if n := c[p.Place]; n > 0 {
			width := 100 * float64(n) / float64(sum)
			all, from = append(all, share{p, n, from, width}), from+width
		}
	}
	return all
}

// listModels returns the models of the page, sorted by name.
func listModels(d *Data) []*model {
	byID := map[string]*model{}
	for _, md := range d.Distributions {
		id := md.Namespace + "." + md.Name
		byID[id] = &model{ID: id, Name: md.Namespace + "/" + md.Name, Bytes: md.Status.Bytes, Counts: counts{}, distribution: md}
	}
	for i := range d.Fleet.Clusters {
		c := &d.Fleet.Clusters[i]
		for k, use := range c.Models {
			if d.Namespace != "" && !strings.HasPrefix(use.Name, d.Namespace+".") {
				continue
			}
			if byID[use.Name] == nil {
				byID[use.Name] = &model{ID: use.Name, Name: use.Name, Counts: counts{}}
			}
			byID[use.Name].addCluster(c, k)
		}
	}
	var all []*model
	for _, m := range byID {
		if m.distribution != nil {
			m.describeDistribution(d.Fleet)
		} else {
			m.describeNodes()
		}
		m.addPods()
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b *model) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// addCluster adds the nodes of a cluster, whose model k this is.
func (m *model) addCluster(c *nodeview.Cluster, k int) {
	use := c.Models[k]
	m.Bytes, m.reference, m.mirrorError = cmp.Or(m.Bytes, use.Bytes), use.Reference, cmp.Or(m.mirrorError, use.MirrorError)
	m.seen, m.pods, m.waitingPods = true, m.pods+int(use.Pods), m.waitingPods+int(use.WaitingPods)
	for i := range c.Nodes {
		m.Counts[wire.Place(c.Nodes[i].Places[k])]++
	}
}

func (m *model) describeDistribution(fleet nodeview.Fleet) {
	d := distribution.Describe(m.distribution)
	m.Label, m.Summary, m.Advice, m.Steps = string(d.Phase), d.Summary, d.Advice, d.Steps
	for _, status := range m.distribution.Status.Clusters {
		if !slices.ContainsFunc(fleet.Clusters, func(c nodeview.Cluster) bool { return c.Name == status.Name && c.Error == "" }) {
			m.Counts.addStatus(status)
			m.FromStatus = m.FromStatus || status.Nodes.Wanted > 0
		}
	}
	waits := slices.ContainsFunc(m.Steps, func(s distribution.Step) bool { return s.State == distribution.StepWaiting })
	switch {
	case d.Phase == v1alpha1.PhasePaused || d.Phase == v1alpha1.PhaseDeleting || d.Phase == v1alpha1.PhaseIdle:
		m.Tone = tonePlain
	case d.NeedsHelp() || m.Counts[wire.PlaceFailed] > 0:
		m.Tone = toneBad
	case d.State == "Waiting" || waits || m.Counts[wire.PlaceArriving] > 0:
		m.Tone = toneBusy
	default:
		m.Tone = toneGood
	}
	if d.Phase == v1alpha1.PhaseReady { // which says only that Pods can use it
		m.Label += map[tone]string{toneBad: ", needs help", toneBusy: ", arriving"}[m.Tone]
	}
}

// addStatus adds the counts of a cluster whose nodes the page cannot list.
func (c counts) addStatus(status v1alpha1.ClusterStatus) {
	n := status.Nodes
	if status.Unreachable {
		c[wire.PlaceUnknown] += int(n.Wanted)
		return
	}
	c[wire.PlaceMemory] += int(n.InMemory)
	c[wire.PlaceDisk] += int(n.OnDisk - n.InMemory)
	c[wire.PlaceFailed] += int(n.Failed)
	c[wire.PlaceWanted] += int(max(0, n.Wanted-n.OnDisk-n.Failed))
}

// describeNodes describes a model without a ModelDistribution: in a member, or without Kubernetes.
func (m *model) describeNodes() {
	have, failed := m.Counts[wire.PlaceMemory]+m.Counts[wire.PlaceDisk], m.Counts[wire.PlaceFailed]
	all := have + failed + m.Counts[wire.PlaceArriving] + m.Counts[wire.PlaceWanted] + m.Counts[wire.PlaceUnknown]
	count := fmt.Sprintf("%d of %s have it", have, table.Count(all, "node", "nodes"))
	registry := distribution.Step{Name: "Registry", State: distribution.StepDone, Lines: []string{m.reference}}
	nodes := distribution.Step{Name: "Nodes", State: distribution.StepDone, Lines: []string{count}}
	m.Label, m.Tone, m.Summary = "Ready", toneGood, count+"."
	if have < all {
		m.Label, m.Tone, nodes.State = "Arriving", toneBusy, distribution.StepWaiting
	}
	switch {
	case m.mirrorError != "":
		registry.State, registry.Lines = distribution.StepBlocked, append(registry.Lines, m.mirrorError)
		m.Label, m.Tone, m.Summary = "Failed", toneBad, "The mirror cannot read it: "+m.mirrorError
	case failed > 0:
		nodes.State = distribution.StepBlocked
		m.Label, m.Tone = "Failed", toneBad
		m.Summary = fmt.Sprintf("%d of %s cannot get the model.", failed, table.Count(all, "node", "nodes"))
	}
	m.Steps = []distribution.Step{registry, nodes}
}

// addPods adds the last step of the model's way.
func (m *model) addPods() {
	step := distribution.Step{Name: "Pods", State: distribution.StepDone}
	// Pods do not wait for the preload.
	isOpen := func(s distribution.Step) bool { return s.Name != "Nodes" && s.State != distribution.StepDone }
	if slices.ContainsFunc(m.Steps, isOpen) && m.pods == 0 {
		step.State = distribution.StepWaiting
	}
	switch d := m.distribution; {
	case d != nil && d.Spec.Targets.Clusters != nil && d.Spec.Targets.Clusters.Volume == v1alpha1.VolumeImage:
		step.Lines = []string{"Pods with image volumes are not counted"}
	case m.seen:
		step.Lines = []string{table.Count(m.pods, "Pod has", "Pods have") + " mounted it"}
	}
	if m.waitingPods > 0 {
		step.State = distribution.StepWaiting
		step.Lines = append(step.Lines, table.Count(m.waitingPods, "Pod waits", "Pods wait")+" for it")
	}
	m.Steps = append(m.Steps, step)
}
