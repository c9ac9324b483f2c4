// Package probe measures a running program from outside, by its metrics page and its entry in /proc. Tests and
// benchmarks use it.
package probe

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// ErrNoMetric means that a page has no series of a metric.
var ErrNoMetric = errors.New("there is no metric")

// Metric returns the value of a metric on a page in Prometheus' text format. It adds up all series of the metric,
// whatever their labels.
func Metric(page, name string) (float64, error) {
	var sum float64
	var found bool
	for line := range strings.Lines(page) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest == "" || (rest[0] != ' ' && rest[0] != '{') {
			continue
		}
		fields := strings.Fields(line)
		v, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			return 0, fmt.Errorf("metric %s: %w", name, err)
		}
		sum, found = sum+v, true
	}
	if !found {
		return 0, fmt.Errorf("%w %s", ErrNoMetric, name)
	}
	return sum, nil
}

// AnonymousMemory returns how many bytes of memory a process has allocated, without mapped files (RssAnon in
// proc_pid_status(5)). The error is fs.ErrNotExist if the process has ended.
func AnonymousMemory(pid int) (int64, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(raw), "RssAnon:")
	var kib int64
	if _, err := fmt.Sscanf(rest, "%d kB", &kib); err != nil {
		return 0, fmt.Errorf("RssAnon of process %d: %w", pid, err)
	}
	return kib << 10, nil
}
