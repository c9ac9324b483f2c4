package dashboard

import (
	"maps"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// tone is the colour of a text. The text never depends on it.
type tone string

const toneGood, toneBusy, toneBad, tonePlain tone = "good", "busy", "bad", "plain"

// model is a ModelDistribution, or a model that only the nodes know.
type model struct {
	ID            string // its name on the nodes
	Name, Version string
	// Label is the phase, or a word like it.
	Label           string
	Tone            tone
	Summary, Advice string
	Steps           []diagnosis.Step
	Use             nodeview.Use
	Spread          nodeview.Spread

	isReady bool // it is a ModelDistribution that Pods can use
}

// urgency is lowest for the models that a person should see first.
func (m *model) urgency() int {
	return slices.Index([]tone{toneBad, toneBusy, tonePlain, toneGood}, m.Tone)
}

// obstacle returns what holds the model back. The summary of a model that is Ready begins with what works.
func (m *model) obstacle() string {
	for _, step := range m.Steps {
		if m.isReady && step.State == diagnosis.StepBlocked && len(step.Lines) > 0 {
			return step.Lines[len(step.Lines)-1]
		}
	}
	return m.Summary
}

// listModels returns the models of the page, sorted by name.
func listModels(d *Data) []*model {
	byID := map[string]*model{}
	for _, md := range d.Distributions {
		m := fromDistribution(md, d.Fleet)
		byID[m.ID] = m
	}
	for id, use := range d.Fleet.Uses() {
		if byID[id] == nil && (d.Namespace == "" || strings.HasPrefix(id, d.Namespace+".")) {
			byID[id] = fromNodes(id, use, d.Fleet.Spread(id))
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b *model) int { return nodeview.CompareNames(a.ID, b.ID) })
}

// lookOf returns the colour of a state of the nodes, and the state of their step.
func lookOf(state nodeview.State) (tone, diagnosis.StepState) {
	switch state {
	case nodeview.StateFailed, nodeview.StateUnknown:
		return toneBad, diagnosis.StepBlocked
	case nodeview.StateArriving, nodeview.StateUpdating:
		return toneBusy, diagnosis.StepWaiting
	case nodeview.StateReady:
		return toneGood, diagnosis.StepDone
	case nodeview.StateNowhere:
		return tonePlain, diagnosis.StepUnused
	}
	return tonePlain, diagnosis.StepUnknown
}

// fromDistribution shows what shoal explain says. Its Ready means only that Pods can use the model, so
// the state of the nodes is added.
func fromDistribution(md *v1alpha1.ModelDistribution, fleet nodeview.Fleet) *model {
	d, spread := diagnosis.Describe(md), fleet.SpreadOf(md)
	m := &model{
		ID: md.Namespace + "." + md.Name, Name: md.Namespace + "/" + md.Name, Version: d.Version,
		Label: string(d.Phase), Advice: d.Advice, Steps: d.Steps, Use: fleet.UseOf(md), Spread: spread,
		isReady: d.Phase == v1alpha1.PhaseReady,
	}
	notes, state := spread.Notes(), spread.State()
	switch {
	case state == nodeview.StateFailed && !d.NeedsHelp():
		notes = append(notes, spread.Failure())
	case m.isReady && spread.Wanted() == 0:
		notes = append(notes, spread.Count("it"))
	}
	m.Summary = strings.Join(append([]string{d.Summary}, notes...), " ")
	nodesTone, nodesState := lookOf(state)
	nodes := &m.Steps[len(m.Steps)-1]
	// The status calls that step done if there is no preload, and waits for a silent node.
	if nodes.State == diagnosis.StepDone || nodes.State == diagnosis.StepWaiting && state == nodeview.StateUnknown {
		nodes.State, nodes.Lines = nodesState, append(nodes.Lines, notes...)
	}
	switch {
	case d.Phase == v1alpha1.PhasePaused || d.Phase == v1alpha1.PhaseDeleting || d.Phase == v1alpha1.PhaseIdle:
		m.Tone = tonePlain
	case d.NeedsHelp() || nodesTone == toneBad:
		m.Tone = toneBad
	case d.State == "Waiting" || slices.ContainsFunc(m.Steps, func(s diagnosis.Step) bool { return s.State == diagnosis.StepWaiting }):
		m.Tone = toneBusy
	case spread.Partial:
		m.Tone = tonePlain
	default:
		m.Tone = nodesTone
	}
	switch {
	case !m.isReady:
	case m.Tone == toneBad:
		m.Label += ", needs help"
	case state != nodeview.StateReady && state != nodeview.StateUnlisted:
		m.Label += ", " + strings.ToLower(string(state))
	}
	m.addPods()
	return m
}

// fromNodes shows a model without a ModelDistribution: in a member, without Kubernetes, or an image
// that a refresh has replaced.
func fromNodes(id string, use nodeview.Use, spread nodeview.Spread) *model {
	m := &model{ID: id, Name: id, Version: spread.Version(), Label: string(spread.State()), Use: use, Spread: spread}
	if name, _, isReplaced := strings.Cut(id, "@"); isReplaced { // see wire.EarlierName
		m.Name, m.Use.MorePods = name+", earlier", true
		m.Use.Gaps = append(m.Use.Gaps, "Its Pods count for "+name+".")
	}
	registry := diagnosis.Step{Name: "Registry", State: diagnosis.StepDone, Lines: []string{spread.Reference}}
	nodes := diagnosis.Step{Name: "Nodes", Lines: append([]string{spread.Count(m.Version)}, spread.Notes()...)}
	m.Tone, nodes.State = lookOf(spread.State())
	m.Summary = strings.TrimSpace(strings.Join(nodes.Lines, " ") + " " + spread.Failure())
	switch {
	case spread.MirrorError != "":
		registry.State, registry.Lines = diagnosis.StepBlocked, append(registry.Lines, spread.MirrorError)
		nodes.State = diagnosis.StepWaiting
	case !spread.IsRead:
		registry.State, registry.Lines = diagnosis.StepUnknown, append(registry.Lines, "no node reports that it has read the image")
	}
	m.Steps = []diagnosis.Step{registry, nodes}
	m.addPods()
	return m
}

// addPods adds the last step of the model's way.
func (m *model) addPods() {
	step := diagnosis.Step{Name: "Pods", State: diagnosis.StepUnused, Lines: m.Use.Gaps}
	switch {
	case m.Use.WaitingPods > 0:
		step.State = diagnosis.StepWaiting
	case m.Use.Pods > 0:
		step.State = diagnosis.StepDone
	case m.Use.MorePods:
		step.State = diagnosis.StepUnknown
	}
	if m.Use.Pods > 0 || !m.Use.MorePods {
		step.Lines = append([]string{words.Count(m.Use.Pods, "Pod has", "Pods have") + " mounted it"}, step.Lines...)
	}
	if m.Use.WaitingPods > 0 {
		step.Lines = append(step.Lines, words.Count(m.Use.WaitingPods, "Pod waits", "Pods wait")+" for it")
	}
	m.Steps = append(m.Steps, step)
}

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

// placeOf returns the zero place for PlaceNone.
func placeOf(p wire.Place) place {
	for _, known := range places() {
		if known.Place == p {
			return known
		}
	}
	return place{}
}

// share is a part of a bar. From and Width are percentages.
type share struct {
	place
	Count       int
	From, Width float64
}

// Shares returns the places that have nodes. A node fills its part of the bar as its bytes arrive.
func (m *model) Shares() (all []share) {
	var from float64
	perNode := 100 / float64(max(1, m.Spread.Wanted()))
	for _, p := range places() {
		n := m.Spread.Places[p.Place]
		if n == 0 {
			continue
		}
		filled := float64(n)
		switch p.Place {
		case wire.PlaceArriving:
			filled = m.Spread.Arrived
		case wire.PlaceWanted, wire.PlaceUnknown:
			filled = 0
		}
		all = append(all, share{p, n, from, filled * perNode})
		from += float64(n) * perNode
	}
	return all
}
