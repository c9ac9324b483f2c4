package distribution

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file chooses the stage that sets the pace of a model. stages.go describes the stages.

// pace is the slowest stage of a model on its way.
type pace struct {
	stage // zero if none is known
	// Gaps say which stages could not be compared, and why.
	Gaps []string `json:"notCompared,omitempty"`
}

// glanceTimeout is how long explain waits for the nodes if the status shows no transfer. Only a Pod's own
// download can then be under way.
const glanceTimeout = 3 * time.Second

// addPace asks for the nodes of d, and sets the pace of its finding.
func (c *Client) addPace(ctx context.Context, d *v1alpha1.ModelDistribution, f *explanation) {
	if len(d.Status.Clusters) == 0 {
		f.Pace = findPace(d, nodeview.Fleet{}, nil, time.Now())
		return
	}
	timeout := glanceTimeout
	if showsTransfer(d) {
		timeout = nodeview.Timeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	fleet, err := c.askNodes(ctx, (*nodeview.Client).Fleet)
	f.Pace = findPace(d, fleet, err, time.Now())
	podsMayDownload := slices.ContainsFunc(d.Status.Clusters, func(c v1alpha1.ClusterStatus) bool { return c.Ready })
	if f.Pace == nil && podsMayDownload && errors.Is(err, nodeview.DeniedError{}) { // otherwise the pace names the gap
		f.Notes = append(f.Notes, "Downloads on single nodes were not checked, because that needs the ClusterRole "+
			"shoal-viewer. For a Pod that waits, run: shoal explain pod/NAME --namespace "+d.Namespace)
	}
}

// showsTransfer reports whether the status says that registries or preloading nodes receive the model.
func showsTransfer(d *v1alpha1.ModelDistribution) bool {
	preloads := func(c v1alpha1.ClusterStatus) bool {
		return c.Ready && c.Nodes.OnDisk+c.Nodes.Failed < c.Nodes.Wanted
	}
	receives := func(r v1alpha1.RegistryStatus) bool {
		return r.State == v1alpha1.RegistryPushing || r.State == v1alpha1.RegistryCopying
	}
	return slices.ContainsFunc(d.Status.Clusters, preloads) || slices.ContainsFunc(d.Status.Registries, receives)
}

// findPace returns the pace of d, or nil if there is nothing to say. fleetErr is why fleet is empty, or nil.
func findPace(d *v1alpha1.ModelDistribution, fleet nodeview.Fleet, fleetErr error, now time.Time) *pace {
	var p pace
	var packing, copies, mirrors, nodes []stage
	isPacking := len(diagnosis.RegistriesIn(d, v1alpha1.RegistryPushing)) > 0
	for _, r := range d.Status.Registries {
		mayCopy := isPacking || r.State == v1alpha1.RegistryCopying
		copyPauses := r.Message != ""
		switch {
		case r.State == v1alpha1.RegistryPushing && r.Transfer == nil:
			return nil // all other stages may only wait for this one
		case r.State == v1alpha1.RegistryPushing:
			packing = append(packing, packingStage(d, r, now))
		case r.Transfer != nil && mayCopy:
			copies = append(copies, copyStage(r, now))
		case r.State == v1alpha1.RegistryCopying && !copyPauses:
			p.Gaps = append(p.Gaps, "the copy to "+r.Reference+", whose rate is not in the status yet")
		}
	}
	for _, status := range d.Status.Clusters {
		i := slices.IndexFunc(fleet.Clusters, func(c nodeview.Cluster) bool { return c.Name == status.Name })
		if i < 0 {
			continue
		}
		cluster := &fleet.Clusters[i]
		if cluster.Error != "" {
			p.Gaps = append(p.Gaps, "the mirrors and nodes of cluster "+cluster.Name+": "+cluster.Error)
		}
		model := cmp.Or(status.Replica, d.Namespace+"."+d.Name) // an unfinished model has no replica yet
		arriving := cluster.Copies(func(name string, at wire.Place) bool { return name == model && at == wire.PlaceArriving })
		if !status.Ready || len(arriving) > 0 { // otherwise the mirror moves another version of the repository
			mirrors = append(mirrors, mirrorStages(cluster, model)...)
		}
		nodes = append(nodes, nodeStages(cluster, model)...)
	}
	if fleetErr != nil {
		p.Gaps = append(p.Gaps, "mirrors and nodes: "+fleetErr.Error())
	}
	p.stage = slowestStage(packing, copies, mirrors, nodes)
	gapsMatter := len(p.Gaps) > 0 && showsTransfer(d)
	if p.Kind == "" && !gapsMatter {
		return nil
	}
	return &p
}

// slowestStage takes groups of stages in the order of the data. A stage that waits for an earlier one has about the
// same rate, so it has to be clearly slower to count.
func slowestStage(groups ...[]stage) (slowest stage) {
	for _, group := range groups {
		if len(group) == 0 {
			continue
		}
		s := slices.MinFunc(group, func(a, b stage) int { return cmp.Compare(a.BytesPerSecond, b.BytesPerSecond) })
		if slowest.Kind == "" || isClearlyBelow(s.BytesPerSecond, slowest.BytesPerSecond) {
			slowest = s
		}
	}
	return slowest
}

// isClearlyBelow allows a quarter for the difference between rates that were measured at different times.
func isClearlyBelow(rate, other int64) bool { return rate < other-other/4 }

// maxGapLines keeps the text short in a fleet whose hub sees no member's nodes. The JSON has all gaps.
const maxGapLines = 3

// lines returns the pace as human-readable text. p may be nil.
func (p *pace) lines() (lines []string) {
	if p == nil {
		return nil
	}
	if p.Kind != "" {
		rate := words.Bytes(p.BytesPerSecond) + "/s"
		if p.AgeSeconds > 0 {
			rate += fmt.Sprintf(" (measured %s ago)", time.Duration(p.AgeSeconds)*time.Second)
		}
		lines = append(lines, "Slowest stage: "+p.Text+", at "+rate+".", "To raise it: "+p.Advice)
	}
	for _, gap := range p.Gaps[:min(len(p.Gaps), maxGapLines)] {
		lines = append(lines, diagnosis.Sentence("Not compared: "+gap))
	}
	if more := len(p.Gaps) - maxGapLines; more > 0 {
		lines = append(lines, fmt.Sprintf("Not compared: %d more, which --json lists.", more))
	}
	return lines
}
