// Package results is the format in which benchmarks store their raw figures. Command bench/page reads them.
package results

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
)

// Programs that a Line can be about. A line of bench/rival names a set-up instead.
const (
	Now    = "now"    // this checkout
	Before = "before" // an earlier release, measured in turns with this checkout
)

// Line has all runs of one figure. A file has one line of JSON for each.
type Line struct {
	Figure  string    `json:"figure"`
	Program string    `json:"program"`
	Runs    []float64 `json:"runs"`
	Size    int64     `json:"size,omitempty"` // of the model, in bytes
	Commit  string    `json:"commit"`
	Machine string    `json:"machine"`
}

// Median returns the median of the runs. There must be at least one.
func (l Line) Median() float64 {
	all := slices.Sorted(slices.Values(l.Runs))
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

// Order returns in which order a run measures its programs. Each run begins with another one, so
// that a machine that is getting slower or faster favours none of them.
func Order(run, programs int) []int {
	order := make([]int, programs)
	for i := range order {
		order[i] = (run + i) % programs
	}
	return order
}

// Read returns the JSON objects of a file. A missing file has none.
func Read[T any](file string) (all []T, err error) {
	raw, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for in := json.NewDecoder(bytes.NewReader(raw)); ; {
		var next T
		if err := in.Decode(&next); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s, object %d: %w", file, len(all)+1, err)
		}
		all = append(all, next)
	}
}

// Save adds lines to a file. They replace all lines of the same figure, also those of another program. So the
// lines of one figure were always measured in turns.
func Save(file string, lines []Line) error {
	all, err := Read[Line](file)
	if err != nil {
		return err
	}
	for _, l := range lines {
		all = slices.DeleteFunc(all, func(old Line) bool { return old.Figure == l.Figure })
	}
	var out bytes.Buffer
	for _, l := range append(all, lines...) {
		if err := json.NewEncoder(&out).Encode(l); err != nil {
			return fmt.Errorf("figure %s: %w", l.Figure, err)
		}
	}
	return os.WriteFile(file, out.Bytes(), 0o644)
}

// Machine names the CPUs, and the algorithm by which TCP reacts to a full link.
func Machine() string {
	model := runtime.GOARCH
	if raw, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for text := range strings.Lines(string(raw)) {
			if key, value, ok := strings.Cut(text, ":"); ok && strings.TrimSpace(key) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
		if bytes.Contains(raw, []byte(" avx512bw")) {
			model += " with AVX-512"
		}
	}
	control, err := os.ReadFile("/proc/sys/net/ipv4/tcp_congestion_control")
	if err != nil {
		control = []byte("TCP unknown")
	}
	return fmt.Sprintf("%d CPUs, %s, %s", runtime.NumCPU(), model, bytes.TrimSpace(control))
}

// PrintTable writes the median and the range of each line to stdout.
func PrintTable(lines []Line) error {
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "FIGURE\tPROGRAM\tMEDIAN\tLOWEST\tHIGHEST")
	for _, l := range lines {
		fmt.Fprintf(t, "%s\t%s\t%.2f\t%.2f\t%.2f\n", l.Figure, l.Program, l.Median(), slices.Min(l.Runs), slices.Max(l.Runs))
	}
	return t.Flush()
}

// Print writes that table, and then a JSON object with the medians of this checkout.
func Print(lines []Line) error {
	medians := map[string]float64{}
	for _, l := range lines {
		if l.Program == Now {
			medians[l.Figure] = l.Median()
		}
	}
	return errors.Join(PrintTable(lines), json.NewEncoder(os.Stdout).Encode(medians))
}
