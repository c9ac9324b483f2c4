package yield

import (
	"bytes"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// usageMeter measures the utilization of the CPUs that this process may run on.
type usageMeter struct {
	cpus      unix.CPUSet
	at        time.Time
	own, idle time.Duration // cumulative, as of the time above
}

func newUsageMeter() *usageMeter {
	m := new(usageMeter)
	if unix.SchedGetaffinity(0, &m.cpus) != nil {
		m.cpus.Set(0)
	}
	m.read()
	return m
}

// read returns the usage since the last call.
func (m *usageMeter) read() usage {
	now := usageMeter{cpus: m.cpus, at: time.Now()}
	var r unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &r) == nil {
		now.own = time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	if raw, err := os.ReadFile("/proc/stat"); err == nil {
		now.idle = parseIdleTime(raw, m.cpus.IsSet)
	}
	u := usage{elapsed: max(now.at.Sub(m.at), 1), cpus: m.cpus.Count(), own: now.own - m.own, idle: now.idle - m.idle}
	*m = now
	return u
}

// parseIdleTime returns the total idle time since boot of the CPUs that `include` selects. stat is /proc/stat
// (proc_stat(5)).
func parseIdleTime(stat []byte, include func(cpu int) bool) (sum time.Duration) {
	const tick = 10 * time.Millisecond // USER_HZ is 100 on all platforms of Go
	for line := range bytes.Lines(stat) {
		f := bytes.Fields(line)
		if len(f) < 6 || !bytes.HasPrefix(f[0], []byte("cpu")) {
			continue
		}
		if n, err := strconv.Atoi(string(f[0][3:])); err != nil || !include(n) { // the line "cpu" is the sum of all others
			continue
		}
		for _, field := range f[4:6] { // idle and iowait
			n, _ := strconv.ParseInt(string(field), 10, 64)
			sum += time.Duration(n) * tick
		}
	}
	return sum
}
