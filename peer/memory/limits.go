package memory

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// limit is the memory of the machine, or of a cgroup with a limit. All values are bytes.
type limit struct {
	free         int64 // what processes can still take without a page being dropped
	inactiveFile int64 // file pages that the kernel drops first
	size         int64
}

// available returns what the kubelet calls memory.available: all memory except for the working set, which is the used
// memory without inactive file pages (Kubernetes, "Node-pressure eviction"). The kubelet computes it for the node, and
// for the cgroup of all Pods. By default it evicts Pods below 100 MiB.
func (l limit) available() int64 { return l.free + l.inactiveFile }

// limits are all limits of the page cache: those of cgroups, and last the machine's memory.
type limits []limit

// available returns the lowest available memory.
func (l limits) available() int64 {
	least := int64(math.MaxInt64)
	for _, m := range l {
		least = min(least, m.available())
	}
	return least
}

// room returns how many more bytes can be read into the page cache if reserve bytes stay available to other processes.
// New pages replace inactive ones. But the inactive pages may belong to models. So the `cached` bytes that models have
// in memory do not count as room.
//
// Example: 10 GiB are free and 100 GiB of file pages are inactive. Models have 70 GiB in memory, and 10 GiB are
// reserved. Then there is room for 30 GiB.
func (l limits) room(cached, reserve int64) int64 {
	least := int64(math.MaxInt64)
	for _, m := range l {
		least = min(least, m.free+max(0, m.inactiveFile-cached)-reserve)
	}
	return max(0, least)
}

// readLimits reads the current limits from the kernel. It is cheap enough to call it every second.
func readLimits() (limits, error) { return readLimitsOf(filesV2) }

// readLimitsOf is readLimits for the limits that v2 names.
func readLimitsOf(v2 cgroupFiles) (limits, error) {
	f, err := os.Open("/proc/meminfo")
	if err != nil {
		return nil, fmt.Errorf("how much memory is free: %w", err)
	}
	defer f.Close()
	machine, err := parseMeminfo(f)
	if err != nil {
		return nil, fmt.Errorf("/proc/meminfo: %w", err)
	}
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return limits{machine}, nil //nolint:nilerr // a kernel without cgroups
	}
	return append(cgroupLimits("/sys/fs/cgroup", string(own), v2), machine), nil
}

// parseMeminfo reads /proc/meminfo (proc_meminfo(5)).
func parseMeminfo(r io.Reader) (l limit, err error) {
	err = readFields(r, map[string]*int64{"MemTotal:": &l.size, "MemFree:": &l.free, "Inactive(file):": &l.inactiveFile})
	return limit{l.free << 10, l.inactiveFile << 10, l.size << 10}, err
}

// readFields reads the numbers in lines that begin with the keys of want. All of them must be there.
func readFields(r io.Reader, want map[string]*int64) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) < 2 || want[fields[0]] == nil {
			continue
		}
		n, err := strconv.ParseInt(fields[1], 10, 64)
		if err != nil || n < 0 || n > 1<<50 {
			return fmt.Errorf("%s is %q", fields[0], fields[1])
		}
		*want[fields[0]] = n
		delete(want, fields[0])
	}
	for name := range want {
		return errors.Join(lines.Err(), fmt.Errorf("has no %s", name))
	}
	return lines.Err()
}

// cgroupFiles are the names of a cgroup's files and of a field in memory.stat.
type cgroupFiles struct {
	limits          []string // the lowest one counts
	usage, inactive string
}

var (
	filesV1 = cgroupFiles{[]string{"memory.limit_in_bytes"}, "memory.usage_in_bytes", "total_inactive_file"}
	// The kernel drops pages from memory.high on, so a larger model would push itself out. A kubelet with
	// memoryThrottlingFactor sets it also for a container without a limit (Kubernetes,
	// pkg/kubelet/kuberuntime/kuberuntime_container_linux.go).
	filesV2 = cgroupFiles{[]string{"memory.max", "memory.high"}, "memory.current", "inactive_file"}
	// hardFilesV2 leaves out memory.high, which says nothing about the kubelet's thresholds.
	hardFilesV2 = cgroupFiles{[]string{"memory.max"}, filesV2.usage, filesV2.inactive}
)

// cgroupLimits returns the limits of this process's cgroup and of the cgroups above it. A page is charged to the cgroup
// that reads it first. On Kubernetes, one of these cgroups is that of all Pods. own is the content of
// /proc/self/cgroup.
func cgroupLimits(root, own string, v2 cgroupFiles) (all limits) {
	for line := range strings.Lines(own) { // cgroups(7): ID:CONTROLLERS:PATH, without controllers for v2
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		top, files := root, v2
		switch controllers {
		case "":
		case "memory":
			top, files = filepath.Join(root, "memory"), filesV1
		default:
			continue
		}
		for group := filepath.Clean("/" + path); ; group = filepath.Dir(group) {
			if l, ok := files.readLimit(filepath.Join(top, group)); ok {
				all = append(all, l)
			}
			if group == "/" { // in a container, this is the container's cgroup, and may have a limit
				break
			}
		}
	}
	return all
}

// readLimit returns the limit of the cgroup dir. ok is false if it has none.
func (c cgroupFiles) readLimit(dir string) (l limit, ok bool) {
	total := int64(math.MaxInt64)
	for _, name := range c.limits {
		if n, ok := readNumber(filepath.Join(dir, name)); ok {
			total = min(total, n)
		}
	}
	if total > 1<<50 { // no limit is "max" in v2, and a number of about 2^63 in v1
		return l, false
	}
	usage, ok := readNumber(filepath.Join(dir, c.usage))
	if !ok {
		return l, false
	}
	f, err := os.Open(filepath.Join(dir, "memory.stat"))
	if err != nil {
		return l, false
	}
	defer f.Close()
	l.size, l.free = total, max(0, total-usage)
	return l, readFields(f, map[string]*int64{c.inactive: &l.inactiveFile}) == nil
}

func readNumber(file string) (int64, bool) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(raw)), 10, 64)
	return n, err == nil
}
