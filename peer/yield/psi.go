package yield

import (
	"bytes"
	"fmt"
	"strconv"
	"time"
)

// Resource is what tasks can wait for.
type Resource int

// The resources for which the kernel counts stalls.
const (
	CPU Resource = iota
	IO
	Memory
	resources
)

// String returns the resource's name, as in /proc/pressure.
func (r Resource) String() string {
	switch r {
	case CPU:
		return "cpu"
	case IO:
		return "io"
	case Memory:
		return "memory"
	}
	return "resource " + strconv.Itoa(int(r))
}

// Stalls holds, for each Resource, the fraction of time (0 to 1) in which at least one task was waiting.
type Stalls [resources]float64

// parseTotal returns the total in a line of a pressure file. That is the time since boot in which at least one task was
// stalled for the line "some", and in which all were for "full". The averages in the same line are not useful: the
// shortest one covers ten seconds.
func parseTotal(b []byte, kind string) (time.Duration, error) {
	for line := range bytes.Lines(b) {
		fields := bytes.Fields(line)
		if len(fields) == 0 || string(fields[0]) != kind {
			continue
		}
		for _, f := range fields[1:] {
			digits, ok := bytes.CutPrefix(f, []byte("total="))
			if !ok {
				continue
			}
			us, err := strconv.ParseInt(string(digits), 10, 64)
			if err != nil || us < 0 || us > int64(1<<63-1)/int64(time.Microsecond) {
				return 0, fmt.Errorf("pressure file: the total %q is no time in microseconds", digits)
			}
			return time.Duration(us) * time.Microsecond, nil
		}
		return 0, fmt.Errorf("pressure file: the line %q has no total", kind)
	}
	return 0, fmt.Errorf("pressure file: there is no line %q", kind)
}

// parseRunDelay returns the second field of a schedstat file: how long the thread was ready to run and had no CPU, in
// nanoseconds.
func parseRunDelay(b []byte) (time.Duration, error) {
	fields := bytes.Fields(b)
	if len(fields) != 3 {
		return 0, fmt.Errorf("schedstat: %d fields, not 3", len(fields))
	}
	ns, err := strconv.ParseInt(string(fields[1]), 10, 64)
	if err != nil || ns < 0 {
		return 0, fmt.Errorf("schedstat: the wait %q is no time in nanoseconds", fields[1])
	}
	return time.Duration(ns), nil
}
