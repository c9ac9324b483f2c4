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
	"github.com/shoal-project/shoal/internal/kube/podmodels"
	"github.com/shoal-project/shoal/internal/terminal/table"
)

// statusTable returns one line per ModelDistribution. If namespaces is true, the first column is the namespace.
func statusTable(all []*v1alpha1.ModelDistribution, namespaces bool, now time.Time) string {
	rows := [][]string{{"NAMESPACE", "NAME", "MODEL", "VERSION", "PHASE", "PACKED", "REGISTRIES", "CLUSTERS", "PRELOADED", "IN MEMORY", "AGE"}}
	for _, d := range all {
		s := d.Status.Summary
		rows = append(rows, []string{
			d.Namespace, d.Name, string(d.Spec.ModelName), string(d.Spec.ModelVersion), string(phaseOf(d)),
			s.Packed, s.Registries, s.Clusters, s.Preloaded, s.InMemory, ageText(d.CreationTimestamp, now),
		})
	}
	if !namespaces {
		for i := range rows {
			rows[i] = rows[i][1:]
		}
	}
	return table.Text(rows)
}

// statusPage returns everything that the status of d says.
func statusPage(d *v1alpha1.ModelDistribution, now time.Time) string {
	return joinParts(statusHead(d, now), packingLine(d), registryTable(d), clusterTable(d), failureTable(d), conditionTable(d),
		leftOutText(d.Status.LeftOut), list("Warnings:", slices.Concat(d.Status.Warnings, podmodels.OnEarlierRevisions(d))))
}

func statusHead(d *v1alpha1.ModelDistribution, now time.Time) string {
	rows := [][]string{
		{"Name:", d.Namespace + "/" + d.Name},
		{"Model:", string(d.Spec.ModelName) + ":" + string(d.Spec.ModelVersion)},
		{"Source:", sourceText(&d.Spec.ModelSource)},
	}
	if d.Status.Revision != "" {
		rows = append(rows, []string{"Revision:", d.Status.Revision})
	}
	if d.Status.Verified != "" {
		rows = append(rows, []string{"Verified:", d.Status.Verified})
	}
	if d.Status.Digest != "" {
		rows = append(rows, []string{"Image:", d.Status.Digest + ", " + table.Bytes(d.Status.Bytes)})
	}
	signed := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSigned)
	if signed != nil && signed.Status == metav1.ConditionTrue { // otherwise conditionTable has it
		rows = append(rows, []string{"Signed:", signed.Message})
	}
	if text := imagesText(d); text != "" {
		rows = append(rows, []string{"Engine:", text})
	}
	rows = append(rows, []string{"Phase:", string(phaseOf(d))}, []string{"Age:", ageText(d.CreationTimestamp, now)})
	switch observed := d.Status.ObservedGeneration; {
	case observed == 0:
		rows = append(rows, []string{"Stale:", "no controller has processed it yet"})
	case observed < d.Generation:
		rows = append(rows, []string{"Stale:", fmt.Sprintf("the status is from generation %d of the spec, the spec is at generation %d", observed, d.Generation)})
	}
	return table.Text(rows)
}

// packingLine returns the progress of packing, or "" if there is none to show.
func packingLine(d *v1alpha1.ModelDistribution) string {
	if text := packingText(d); text != "" {
		return table.Text([][]string{{"Packed:", text}})
	}
	return ""
}

// packingText is packingLine without its label.
func packingText(d *v1alpha1.ModelDistribution) string {
	p := d.Status.Packing
	if p == nil || p.TotalBytes == 0 {
		return ""
	}
	done := p.DoneBytes + p.ReusedBytes
	parts := []string{fmt.Sprintf("%.0f%%, %s", percent(done, p.TotalBytes), partText(done, p.TotalBytes))}
	if p.ReusedBytes > 0 {
		parts = append(parts, table.Bytes(p.ReusedBytes)+" of it reused")
	}
	if left := p.TotalBytes - done; left > 0 && d.Status.Digest == "" {
		if p.BytesPerSecond > 0 {
			parts = append(parts, table.Bytes(p.BytesPerSecond)+"/s", packingTimeText(p)+" left")
		} else {
			parts = append(parts, "no progress")
		}
	}
	return strings.Join(parts, ", ")
}

func registryTable(d *v1alpha1.ModelDistribution) string {
	rows := [][]string{{"REGISTRY", "STATE", "BYTES", "MESSAGE"}}
	for _, r := range d.Status.Registries {
		rows = append(rows, []string{r.Reference, string(r.State), partText(r.Bytes, d.Status.Bytes), r.Message})
	}
	return tableOrNothing(rows)
}

func clusterTable(d *v1alpha1.ModelDistribution) string {
	rows := [][]string{{"CLUSTER", "READY", "ON DISK", "IN MEMORY", "WANTED", "FAILED", "MESSAGE"}}
	for _, c := range d.Status.Clusters {
		ready, n := readyText(c, "yes", "no"), c.Nodes
		rows = append(rows, []string{c.Name, ready, fmt.Sprint(n.OnDisk), fmt.Sprint(n.InMemory), fmt.Sprint(n.Wanted), fmt.Sprint(n.Failed), c.Message})
	}
	return tableOrNothing(rows)
}

// readyText says with one of two words whether Pods of a cluster can use the model.
func readyText(c v1alpha1.ClusterStatus, yes, no string) string {
	text := no
	if c.Ready {
		text = yes
	}
	if c.Unreachable {
		text += ", when last asked"
	}
	return text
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
