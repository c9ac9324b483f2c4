package distribution

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/text/words"
)

// page returns the estimate as human-readable text.
func (e *estimate) page() string {
	return joinParts(e.head(), e.registryTable(), e.Traffic.text(), e.clusterLines(), e.nodeTable(),
		leftOutText(e.LeftOut), list("Problems:", e.Problems), list("Warnings:", e.Warnings), list("Unknown:", e.Notes))
}

func (e *estimate) head() string {
	s := e.Source
	name := e.Namespace + "/" + e.Name
	switch e.Result {
	case "":
	case "unchanged":
		name += " would not change"
	default:
		name += " would be " + e.Result
	}
	rows := [][]string{{"Name:", name}, {"Model:", e.Model}, {"Source:", s.Name}}
	if s.Revision != "" {
		rows = append(rows, []string{"Revision:", s.Revision})
	}
	switch {
	case s.Packed:
		rows = append(rows, []string{"Read:", "nothing, because a registry already has the image"})
	case !s.Listed:
		rows = append(rows, []string{"Read:", "unknown, because the source cannot be listed"})
	default:
		rows = append(rows,
			[]string{"Read:", fmt.Sprintf("%s, %d of %s", diagnosis.PartText(s.ReadBytes, s.Bytes), s.ReadFiles, words.Count(s.Files, "file", "files"))},
			[]string{"Reused:", fmt.Sprintf("%s, %d of %s", diagnosis.PartText(s.ReusedBytes, s.ImageBytes), s.ReusedLayers, words.Count(s.Layers, "layer", "layers"))})
	}
	return words.Table(rows)
}

func (e *estimate) registryTable() string {
	rows := [][]string{{"REGISTRY", "REGION", "BY", "SENT", "MESSAGE"}}
	for _, r := range e.Registries {
		sent := "unknown"
		if e.Source.Listed {
			sent = diagnosis.PartText(r.SendBytes, e.Source.ImageBytes)
		}
		message := ""
		switch {
		case r.Error != "":
			message = "its content is unknown"
		case r.MountBytes > 0:
			message = words.Bytes(r.MountBytes) + " are in another repository of this registry, and are sent only if it cannot mount them"
		}
		rows = append(rows, []string{r.Reference, r.Region, r.By, sent, message})
	}
	return tableOrNothing(rows)
}

func (t *trafficEstimate) text() string {
	if t == nil {
		return ""
	}
	hub := "in " + t.HubRegion
	if t.HubAssumed {
		hub = "taken to be " + hub
	}
	if t.SavedBytes > 0 {
		hub += fmt.Sprintf("; a hub in %s would save %s", t.BetterHubRegion, words.Bytes(t.SavedBytes))
	}
	head := [][]string{{"Hub:", hub}, {"Traffic:", words.Bytes(t.Bytes) + " between regions"}}
	rows := [][]string{{"REGION", "LEAVING", "MESSAGE"}}
	for _, r := range t.Regions {
		message := ""
		if r.ClusterBytes > 0 {
			message = fmt.Sprintf("up to %s of it for clusters whose regions have no registry: %s",
				words.Bytes(r.ClusterBytes), words.FirstOf(r.Clusters, ", "))
		}
		rows = append(rows, []string{cmp.Or(r.Region, "(unknown)"), words.Bytes(r.Bytes), message})
	}
	return joinParts(words.Table(head), tableOrNothing(rows))
}

func (e *estimate) clusterLines() string {
	c := e.Clusters
	rows := [][]string{{"Clusters:", c.Chosen}}
	if !c.Preload {
		return words.Table(append(rows, []string{"Nodes:", "none until a Pod asks for the model"}))
	}
	match := "all"
	if c.Match != "" {
		match = "those with " + c.Match
	}
	where := "on disk, and in memory if there is space"
	switch c.Tier {
	case v1alpha1.TierDisk:
		where = "on disk"
	case v1alpha1.TierMemory:
		where = "on disk and in memory"
	}
	here := words.Count(c.Wanted, "node", "nodes")
	if len(c.Nodes) > c.Wanted {
		here = fmt.Sprintf("%d of %s", c.Wanted, words.Count(len(c.Nodes), "node", "nodes"))
	}
	return words.Table(append(rows, []string{"Nodes:", fmt.Sprintf("%s, %s; %s in the kubeconfig's cluster", match, where, here)}))
}

func (e *estimate) nodeTable() string {
	rows := [][]string{{"NODE", "DISK", "MEMORY", "FITS", "MESSAGE"}}
	for _, n := range e.Clusters.Nodes {
		fits := "no"
		switch {
		case n.Fits:
			fits = "yes"
		case !e.Source.Listed:
			fits = ""
		}
		rows = append(rows, []string{n.Name, diagnosis.PartText(n.DiskBytes, 0), diagnosis.PartText(n.MemoryBytes, 0), fits, n.Message})
	}
	return tableOrNothing(rows)
}

func leftOutText(text string) string {
	return list("Left out:", slices.Collect(strings.Lines(text)))
}

// list returns a title with indented lines, or "" if there are no lines.
func list(title string, lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	var text strings.Builder
	for _, line := range lines {
		text.WriteString("  " + words.OneLine(line) + "\n")
	}
	return title + "\n" + text.String()
}
