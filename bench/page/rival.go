package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/bench/internal/results"
)

// rivalFile is a file of bench/rival. The name of a figure is its case, a dot, and what was measured. Only the set-ups of
// one case in one file were measured in turns, so each file gets its own table.
type rivalFile []results.Line

// timeFigure ends the name of a figure that every set-up has.
const timeFigure = ".usable_s"

// RivalTable returns a file as a table in Markdown, with a row for each case and set-up.
func (m measured) RivalTable(f rivalFile) string {
	var table strings.Builder
	table.WriteString("| case | set-up | seconds | time / bound | a node's CPU seconds per GiB | copies from the seed | runs | machine |\n")
	table.WriteString("|---|---|---|---|---|---|---|---|\n")
	for _, l := range f {
		name, isTime := strings.CutSuffix(l.Figure, timeFigure)
		if !isTime {
			continue
		}
		cells := []string{name, setUpLabel(l)}
		for _, figure := range []string{timeFigure, ".ratio", ".node_cpu", ".seed_copies"} {
			cells = append(cells, f.cell(name+figure, l.Program))
		}
		fmt.Fprintf(&table, "| %s | %d | %s |\n", strings.Join(cells, " | "), len(l.Runs), m.Letter(l.Machine))
	}
	return table.String()
}

// cell returns the median of a figure with its range, or "" if the case has no such figure.
func (f rivalFile) cell(figure, setUp string) string {
	i := slices.IndexFunc(f, func(l results.Line) bool { return l.Figure == figure && l.Program == setUp })
	if i < 0 {
		return ""
	}
	return withRange(f[i].Runs)
}

// HasDragonfly reports whether Dragonfly ran in at least one case.
func (f rivalFile) HasDragonfly() bool { return slices.ContainsFunc(f, isDragonfly) }

func isDragonfly(l results.Line) bool { return strings.HasPrefix(l.Program, "dragonfly") }

// setUpLabel names a set-up. Settings that the page does not explain are shown as they are.
func setUpLabel(l results.Line) string {
	_, settings, _ := strings.Cut(l.Program, " ")
	system := "Shoal " + l.Commit
	if isDragonfly(l) {
		system = "Dragonfly"
	}
	explained, ok := map[string]string{
		"tls":                                "mutual TLS",
		"plaintext":                          "no TLS",
		"":                                   "defaults",
		"length=16mib level=warn":            "tuned",
		"length=16mib level=warn sha256=yes": "tuned, with sha256",
		"parents=1 pieces=2 limit=LINK":      "tuned",
	}[settings]
	if !ok {
		explained = "`" + settings + "`"
	}
	return system + ", " + explained
}
