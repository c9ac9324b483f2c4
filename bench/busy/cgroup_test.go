package busy

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

const cgroupMount = "/sys/fs/cgroup"

// cgroup is what a container runtime makes for a Pod. On a machine with cgroup v1, it has two folders: the one in the
// mount "unified" has only the pressure files.
type cgroup struct {
	b             *testing.B
	pressure, cpu string
}

// newCgroup creates a cgroup that does not divide the CPU, unless setResources is called.
func newCgroup(b *testing.B) *cgroup {
	b.Helper()
	root := cgroupMount
	if _, err := os.Stat(filepath.Join(root, "unified")); err == nil {
		root = filepath.Join(root, "unified")
	}
	g := &cgroup{b: b, pressure: makeCgroupIn(b, root)}
	if _, err := os.Stat(filepath.Join(g.pressure, "cpu.pressure")); err != nil {
		b.Fatalf("needs cgroups with pressure accounting: %v", err)
	}
	return g
}

func makeCgroupIn(b *testing.B, root string) string {
	b.Helper()
	dir, err := os.MkdirTemp(root, "shoal-test-*") //nolint:usetesting // in another file system
	if err != nil {
		b.Fatalf("needs the permission to create cgroups: %v", err)
	}
	b.Cleanup(func() {
		if err := os.Remove(dir); err != nil { // its processes have ended, because cleanups run in reverse order
			b.Error(err)
		}
	})
	return dir
}

// setResources sets a CPU request and limit in millicores, as the kubelet does. A limit of 0 means none.
func (g *cgroup) setResources(request, limit int) *cgroup {
	const period = 100_000 // microseconds
	shares, quota := request*1024/1000, limit*period/1000
	if filepath.Dir(g.pressure) == cgroupMount {
		g.write(cgroupMount, "cgroup.subtree_control", "+cpu")
		g.write(g.pressure, "cpu.weight", strconv.Itoa(1+(shares-2)*9999/262142))
		if limit > 0 {
			g.write(g.pressure, "cpu.max", fmt.Sprint(quota, period))
		}
		return g
	}
	g.cpu = makeCgroupIn(g.b, filepath.Join(cgroupMount, "cpu"))
	g.write(g.cpu, "cpu.shares", strconv.Itoa(shares))
	if limit > 0 {
		g.write(g.cpu, "cpu.cfs_quota_us", strconv.Itoa(quota))
	}
	return g
}

// add moves a process into the cgroup, with all its threads.
func (g *cgroup) add(pid int) {
	g.write(g.pressure, "cgroup.procs", strconv.Itoa(pid))
	if g.cpu != "" {
		g.write(g.cpu, "cgroup.procs", strconv.Itoa(pid))
	}
}

func (g *cgroup) write(dir, file, text string) {
	check(g.b, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644))
}

// stalled returns for how many seconds the cgroup's processes have waited for a CPU so far.
func (g *cgroup) stalled() float64 {
	text, err := os.ReadFile(filepath.Join(g.pressure, "cpu.pressure"))
	check(g.b, err)
	var average, microseconds float64
	_, err = fmt.Sscanf(string(text), "some avg10=%f avg60=%f avg300=%f total=%f", &average, &average, &average, &microseconds)
	check(g.b, err)
	return microseconds / 1e6
}
