package main

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/bench/internal/results"
)

// measured are all raw results. The template calls its methods.
type measured struct {
	fast, far []results.Line
	hub       []results.Line
	Fanout    []fanoutRun
	sims      []simulation
	Scale     []scaleRun
	Status    []scaleRun
	Fleet     []fleetRun
	Push      pushRun
	Cluster   map[string]float64 // metrics of make bench-cluster, by unit
	Dashboard map[string]float64 // the same for make bench-dashboard

	Rival         rivalFile // the latest runs of make bench-rival, if there are any
	WithDragonfly rivalFile // a separate run of release 0.5.0, in turns with Dragonfly
}

// fanoutRun is a line of bench/fanout. It is a baseline, measured without Shoal, if it has a Name.
type fanoutRun struct {
	Name, Scenario, Transport, Rate, Commit, Machine string
	Nodes, Runs                                      int
	Size                                             int64
	Ratio                                            float64
	RegistryCopies                                   float64 `json:"origin_copies"`
	MirrorCopies                                     float64 `json:"mirror_copies"`
	Busy                                             float64 `json:"cpu_busy"`
	Memory                                           float64 `json:"rss_anon_mib_max"`
}

// simulation is the last line of bench/sim.
type simulation struct {
	Nodes       int
	Ratio       float64
	Copies      float64 `json:"origin_copies"`
	Calibration []struct {
		Error float64 `json:"ratio_error"`
	}
}

func readResults(dir string) (m measured, err error) {
	var errs [13]error
	m.fast, errs[0] = results.Read[results.Line](filepath.Join(dir, "fast.jsonl"))
	m.Fanout, errs[1] = results.Read[fanoutRun](filepath.Join(dir, "fanout.jsonl"))
	m.sims, errs[2] = results.Read[simulation](filepath.Join(dir, "sim.jsonl"))
	m.Cluster, errs[3] = readMetrics(filepath.Join(dir, "cluster.txt"))
	m.Dashboard, errs[4] = readMetrics(filepath.Join(dir, "dashboard.txt"))
	m.Scale, errs[5] = readJSON[[]scaleRun](filepath.Join(dir, "scale.json"))
	m.far, errs[6] = results.Read[results.Line](filepath.Join(dir, "far.jsonl"))
	m.Rival, errs[7] = results.Read[results.Line](filepath.Join(dir, "rival.jsonl"))
	m.WithDragonfly, errs[8] = results.Read[results.Line](filepath.Join(dir, "rival-c9c202e6.jsonl"))
	m.Fleet, errs[9] = readJSON[[]fleetRun](filepath.Join(dir, "fleet.json"))
	m.Push, errs[10] = readJSON[pushRun](filepath.Join(dir, "push.json"))
	m.hub, errs[11] = results.Read[results.Line](filepath.Join(dir, "hub.jsonl"))
	m.Status, errs[12] = readJSON[[]scaleRun](filepath.Join(dir, "status.json"))
	return m, errors.Join(errs[:]...)
}

// readMetrics reads the output of Go benchmarks: a name and a count, and then pairs of a value and its unit.
func readMetrics(file string) (map[string]float64, error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	metrics := map[string]float64{}
	for line := range strings.Lines(string(raw)) {
		for words := strings.Fields(line); len(words) >= 4; words = words[2:] {
			if metrics[words[3]], err = strconv.ParseFloat(words[2], 64); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
		}
	}
	return metrics, nil
}

func (m measured) line(figure string) (results.Line, error) {
	lines := slices.Concat(m.fast, m.far, m.hub)
	i := slices.IndexFunc(lines, func(l results.Line) bool { return l.Figure == figure && l.Program == results.Now })
	if i < 0 {
		return results.Line{}, fmt.Errorf("fast.jsonl, far.jsonl and hub.jsonl have no figure %s: run make bench-all", figure)
	}
	return lines[i], nil
}

// number shows two decimals of a small number, and none of a large one.
func number(v float64) string {
	if math.Abs(v) >= 20 {
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'f', 2, 64)
}

func withRange(runs []float64) string {
	median, least, most := number(results.Line{Runs: runs}.Median()), number(slices.Min(runs)), number(slices.Max(runs))
	if least == most {
		return median
	}
	return fmt.Sprintf("%s (%s to %s)", median, least, most)
}

// Median returns the median of a figure of bench/fast, bench/far or bench/hub.
func (m measured) Median(figure string) (string, error) {
	l, err := m.line(figure)
	if err != nil {
		return "", err
	}
	return number(l.Median()), nil
}

// Figure returns the median of such a figure, with its range.
func (m measured) Figure(figure string) (string, error) {
	l, err := m.line(figure)
	if err != nil {
		return "", err
	}
	return withRange(l.Runs), nil
}

// Size returns the size of the model with which such a figure was measured.
func (m measured) Size(figure string) (string, error) {
	l, err := m.line(figure)
	return fmt.Sprintf("%d MiB", l.Size>>20), err
}

// Row returns three cells of a table for a figure of bench/fast: the figure, the value of SIZE, and the machine.
func (m measured) Row(figure string) (string, error) {
	l, err := m.line(figure)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s | %d MiB | %s", withRange(l.Runs), l.Size>>20, m.Letter(l.Machine)), nil
}

// BesideOlah returns two cells of a table for a figure of a row of bench/hub: that of Shoal, and that of Olah.
func (m measured) BesideOlah(row, figure string) (string, error) {
	shoal, err1 := m.Figure("hub." + row + ".shoal." + figure)
	olah, err2 := m.Figure("hub." + row + ".olah." + figure)
	return shoal + " | " + olah, errors.Join(err1, err2)
}

// Machine returns the machine on which a figure was measured.
func (m measured) Machine(figure string) (string, error) {
	l, err := m.line(figure)
	return l.Machine, err
}

// Percent returns the median of a figure that is a share.
func (m measured) Percent(figure string) (string, error) {
	l, err := m.line(figure)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%.0f %%", 100*l.Median()), nil
}

// Ratio returns the ratio of the run of bench/fanout that has this label.
func (m measured) Ratio(label string) (string, error) {
	i := slices.IndexFunc(m.Fanout, func(r fanoutRun) bool { return r.Label() == label })
	if i < 0 {
		return "", fmt.Errorf("fanout.jsonl has no run %q: run make bench", label)
	}
	return number(m.Fanout[i].Ratio), nil
}

// RegistryCopies returns the most copies that the registry sent in a run of bench/fanout with Shoal.
func (m measured) RegistryCopies() string {
	most := 0.0
	for _, r := range m.Fanout {
		if r.Name == "" {
			most = max(most, r.RegistryCopies)
		}
	}
	return number(most)
}

// Simulated returns two cells of a table for all simulations with this many nodes: the ratio, and the mirror's copies.
func (m measured) Simulated(nodes int) (string, error) {
	var ratios, copies []float64
	for _, s := range m.sims {
		if s.Nodes == nodes {
			ratios, copies = append(ratios, s.Ratio), append(copies, s.Copies)
		}
	}
	if len(ratios) == 0 {
		return "", fmt.Errorf("sim.jsonl has no simulation of %d nodes: run make bench-sim-page", nodes)
	}
	return withRange(ratios) + " | " + withRange(copies), nil
}

// SimulationErrors returns the range by which the simulation differs from the real runs.
func (m measured) SimulationErrors() (string, error) {
	if len(m.sims) == 0 || len(m.sims[0].Calibration) == 0 {
		return "", errors.New("sim.jsonl has no calibration: run make bench-sim-page")
	}
	var percents []int
	for _, c := range m.sims[0].Calibration {
		percents = append(percents, int(math.Round(100*c.Error)))
	}
	return fmt.Sprintf("%+d to %+d %%", slices.Min(percents), slices.Max(percents)), nil
}

func rateText(rate string) string {
	return strings.NewReplacer("mbit", " Mbit/s", "gbit", " Gbit/s").Replace(rate)
}

// Label says what was measured.
func (r fanoutRun) Label() string {
	if r.Name != "" {
		return fmt.Sprintf("without Shoal: %s, %d nodes", r.Name, r.Nodes)
	}
	label := fmt.Sprintf("%s, %d nodes at %s", r.Scenario, r.Nodes, rateText(r.Rate))
	if r.Nodes == 1 {
		label = strings.Replace(label, "nodes", "node", 1)
	}
	if r.Transport == "none" {
		label += ", no TLS"
	}
	return label
}

// Cells returns the run as cells of a table.
func (r fanoutRun) Cells() string {
	if r.Name != "" {
		return number(r.Ratio) + " | | | |"
	}
	return fmt.Sprintf("%.2f | %.2f | %.0f | %.0f | %d",
		r.Ratio, r.MirrorCopies, 100*r.Busy, r.Memory, r.Runs)
}
