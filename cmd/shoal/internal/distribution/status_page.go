package distribution

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/text/words"
)

// column is a column of statusTable. It is left out unless isShown.
type column struct {
	title   string
	isShown bool
	cell    func(statusItem) string
}

// statusTable returns one line for each of all, which is not empty. If namespaces is true, the first
// column is the namespace. To keep lines short, it leaves out the progress of steps that no model has
// ahead of it. A watch, whose items have no uses, always shows them.
func statusTable(all []statusItem, namespaces bool, now time.Time) string {
	hasUses := all[0].Use != nil
	onItsWay := !hasUses || slices.ContainsFunc(all, func(d statusItem) bool {
		return d.Status.Phase != v1alpha1.PhaseReady && d.Status.Phase != v1alpha1.PhaseIdle
	})
	preloads := !hasUses || slices.ContainsFunc(all, func(d statusItem) bool { return d.Status.Summary.Preloaded != "" })
	columns := slices.DeleteFunc([]column{
		{"NAMESPACE", namespaces, func(d statusItem) string { return d.Namespace }},
		{"NAME", true, func(d statusItem) string { return d.Name }},
		{"MODEL", true, func(d statusItem) string { return modelText(d.ModelDistribution) }},
		{"PHASE", true, func(d statusItem) string { return string(diagnosis.PhaseOf(d.ModelDistribution)) }},
		{"SIZE", hasUses, func(d statusItem) string { return d.Use.SizeText() }},
		{"PODS", hasUses, func(d statusItem) string { return d.Use.PodsText() }},
		{"NODES", hasUses, func(d statusItem) string { return d.Use.NodesText() }},
		{"LAST USED", hasUses, func(d statusItem) string { return d.Use.LastUsedText(now) }},
		{"PACKED", onItsWay, func(d statusItem) string { return d.Status.Summary.Packed }},
		{"REGISTRIES", onItsWay, func(d statusItem) string { return d.Status.Summary.Registries }},
		{"CLUSTERS", onItsWay, func(d statusItem) string { return d.Status.Summary.Clusters }},
		{"PRELOADED", preloads, func(d statusItem) string { return d.Status.Summary.Preloaded }},
		{"IN MEMORY", preloads, func(d statusItem) string { return d.Status.Summary.InMemory }},
		{"AGE", true, func(d statusItem) string { return ageText(d.CreationTimestamp, now) }},
	}, func(c column) bool { return !c.isShown })
	rows := make([][]string, 1+len(all))
	for _, c := range columns {
		rows[0] = append(rows[0], c.title)
		for i, d := range all {
			rows[1+i] = append(rows[1+i], c.cell(d))
		}
	}
	return words.Table(rows)
}

// modelText returns MODEL:VERSION. For the model of an annotation, these only repeat its name, so it returns the source.
func modelText(d *v1alpha1.ModelDistribution) string {
	if !modeluse.IsGenerated(d) {
		return string(d.Spec.ModelName) + ":" + string(d.Spec.ModelVersion)
	}
	if image := d.Spec.ModelSource.Image; image != nil {
		return string(modeluse.Image) + "://" + image.Reference
	}
	return diagnosis.SourceText(&d.Spec.ModelSource)
}

func gapsOf(all []statusItem) (gaps []string) {
	for _, d := range all {
		if d.Use != nil {
			gaps = append(gaps, d.Use.Gaps...)
		}
	}
	return gaps
}

// gapLines says why figures are not known, in one line for each reason. It reorders gaps.
func gapLines(gaps []string) string {
	const most = 3
	slices.Sort(gaps)
	if gaps = slices.Compact(gaps); len(gaps) > most {
		gaps = append(gaps[:most-1], fmt.Sprintf("%d more reasons for unknown figures are in the output of --json.", len(gaps)-most+1))
	}
	var text strings.Builder
	for _, gap := range gaps {
		fmt.Fprintln(&text, words.OneLine(gap))
	}
	return text.String()
}

// statusPage returns everything that is known about a model.
func statusPage(item statusItem, now time.Time) string {
	d := item.ModelDistribution
	return joinParts(statusHead(d, item.Use, now), packingLine(d), registryTable(d), clusterTable(d), failureTable(d), conditionTable(d),
		leftOutText(d.Status.LeftOut), list("Warnings:", slices.Concat(d.Status.Warnings, modeluse.OnEarlierRevisions(d))))
}

// useRows returns nothing if use is nil. The row of the image has the size.
func useRows(use *nodeview.Use, now time.Time) [][]string {
	if use == nil {
		return nil
	}
	pods := use.PodsText()
	if use.WaitingPods > 0 {
		pods += fmt.Sprintf(", and %d waiting", use.WaitingPods)
	}
	rows := [][]string{{"Pods:", pods}, {"Nodes:", use.NodesText()}, {"Last used:", use.LastUsedText(now)}}
	if text := nodeview.ReceivedText(use.Received); text != "" {
		rows = append(rows, []string{"Received:", text})
	}
	return rows
}

func statusHead(d *v1alpha1.ModelDistribution, use *nodeview.Use, now time.Time) string {
	rows := [][]string{
		{"Name:", d.Namespace + "/" + d.Name},
		{"Model:", string(d.Spec.ModelName) + ":" + string(d.Spec.ModelVersion)},
		{"Source:", diagnosis.SourceText(&d.Spec.ModelSource)},
	}
	if d.Status.Revision != "" {
		rows = append(rows, []string{"Revision:", d.Status.Revision})
	}
	if d.Status.Verified != "" {
		rows = append(rows, []string{"Verified:", d.Status.Verified})
	}
	if d.Status.Digest != "" {
		rows = append(rows, []string{"Image:", d.Status.Digest + ", " + words.Bytes(d.Status.Bytes)})
	}
	signed := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSigned)
	if signed != nil && signed.Status == metav1.ConditionTrue { // otherwise conditionTable has it
		rows = append(rows, []string{"Signed:", signed.Message})
	}
	if text := diagnosis.ImagesText(d); text != "" {
		rows = append(rows, []string{"Engine:", text})
	}
	rows = append(rows, []string{"Phase:", string(diagnosis.PhaseOf(d))})
	rows = append(rows, useRows(use, now)...)
	rows = append(rows, []string{"Age:", ageText(d.CreationTimestamp, now)})
	switch observed := d.Status.ObservedGeneration; {
	case observed == 0:
		rows = append(rows, []string{"Stale:", "no controller has processed it yet"})
	case observed < d.Generation:
		rows = append(rows, []string{"Stale:", fmt.Sprintf("the status is from generation %d of the spec, the spec is at generation %d", observed, d.Generation)})
	}
	return words.Table(rows)
}

// packingLine returns the progress of packing, or "" if there is none to show.
func packingLine(d *v1alpha1.ModelDistribution) string {
	if text := diagnosis.PackingText(d); text != "" {
		return words.Table([][]string{{"Packed:", text}})
	}
	return ""
}

func registryTable(d *v1alpha1.ModelDistribution) string {
	rows := [][]string{{"REGISTRY", "STATE", "BYTES", "MESSAGE"}}
	for _, r := range d.Status.Registries {
		rows = append(rows, []string{r.Reference, string(r.State), diagnosis.PartText(r.Bytes, d.Status.Bytes), r.Message})
	}
	return tableOrNothing(rows)
}

func clusterTable(d *v1alpha1.ModelDistribution) string {
	rows := [][]string{{"CLUSTER", "READY", "ON DISK", "IN MEMORY", "WANTED", "FAILED", "MESSAGE"}}
	for _, c := range d.Status.Clusters {
		ready, n := diagnosis.ReadyText(c, "yes", "no"), c.Nodes
		rows = append(rows, []string{c.Name, ready, fmt.Sprint(n.OnDisk), fmt.Sprint(n.InMemory), fmt.Sprint(n.Wanted), fmt.Sprint(n.Failed), c.Message})
	}
	return tableOrNothing(rows)
}

// failureTable returns one line per failed node. The status names only a few of them; the others are counted in one line per
// cluster.
func failureTable(d *v1alpha1.ModelDistribution) string {
	rows := [][]string{{"NODE", "CLUSTER", "REASON", "MESSAGE"}}
	for _, c := range d.Status.Clusters {
		for _, f := range c.Nodes.Failures {
			rows = append(rows, []string{f.Node, c.Name, f.Reason, f.Message})
		}
		if more := int(c.Nodes.Failed) - len(c.Nodes.Failures); more > 0 {
			rows = append(rows, []string{fmt.Sprintf("(%d more)", more), c.Name, "", "for all nodes, add --nodes"})
		}
	}
	return tableOrNothing(rows)
}

// conditionTable returns the conditions that are not true.
func conditionTable(d *v1alpha1.ModelDistribution) string {
	rows := [][]string{{"CONDITION", "STATUS", "REASON", "MESSAGE"}}
	for _, c := range d.Status.Conditions {
		if c.Status != metav1.ConditionTrue && !conditions.IsForTools(c) {
			rows = append(rows, []string{c.Type, string(c.Status), c.Reason, c.Message})
		}
	}
	return tableOrNothing(rows)
}
