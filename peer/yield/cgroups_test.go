package yield

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// fakeCgroup is a directory with the files of a cgroup.
type fakeCgroup string

func newFakeCgroup(t *testing.T, path string) fakeCgroup {
	t.Helper()
	if err := os.MkdirAll(path, 0o755); err != nil {
		t.Fatal(err)
	}
	g := fakeCgroup(path)
	for r := range resources {
		g.setStalled(t, r, 0)
	}
	g.setProcesses(t, 1)
	return g
}

// setStalled sets how long the cgroup's tasks have stalled since boot. Like the kernel, it keeps the file.
func (g fakeCgroup) setStalled(t *testing.T, r Resource, total time.Duration) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(string(g), r.String()+".pressure"), os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := fmt.Fprintf(f, "some avg10=0.00 avg60=0.00 avg300=0.00 total=%012d\n", total.Microseconds()); err != nil {
		t.Fatal(err)
	}
}

// setProcesses sets the processes in the cgroup.
func (g fakeCgroup) setProcesses(t *testing.T, pids ...int) {
	t.Helper()
	var text []byte
	for _, pid := range pids {
		text = append(strconv.AppendInt(text, int64(pid), 10), '\n')
	}
	if err := os.WriteFile(filepath.Join(string(g), "cgroup.procs"), text, 0o644); err != nil {
		t.Fatal(err)
	}
}

// expectStalls checks the highest stalls of each resource.
func expectStalls(t *testing.T, g *cgroups, elapsed time.Duration, want Stalls) {
	t.Helper()
	pods, ok := g.read(elapsed)
	var got Stalls
	for _, p := range pods {
		for i := range got {
			got[i] = max(got[i], p.stalls[i])
		}
	}
	if !ok || got != want {
		t.Fatalf("stalls %v, %t; want %v", got, ok, want)
	}
}

// TestEachCgroupCounts: the stalls of each cgroup are those since the last call.
func TestEachCgroupCounts(t *testing.T) {
	dir := t.TempDir()
	a, b := newFakeCgroup(t, filepath.Join(dir, "a")), newFakeCgroup(t, filepath.Join(dir, "b"))
	a.setStalled(t, CPU, time.Hour) // before the first call
	g, err := newCgroups(nil, []string{string(a), string(b)})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	expectStalls(t, g, time.Second, Stalls{})
	a.setStalled(t, CPU, time.Hour+100*time.Millisecond)
	b.setStalled(t, CPU, 50*time.Millisecond)
	b.setStalled(t, IO, 300*time.Millisecond)
	expectStalls(t, g, time.Second, Stalls{CPU: 0.1, IO: 0.3})
	expectStalls(t, g, time.Second, Stalls{})
	b.setStalled(t, Memory, time.Minute) // the clock and the counters are not read at the same time
	expectStalls(t, g, time.Second, Stalls{Memory: 1})
}

// TestCgroupsChange: Pods can be created and deleted while the node runs.
func TestCgroupsChange(t *testing.T) {
	pods := filepath.Join(t.TempDir(), "kubepods")
	g, err := newCgroups([]string{pods}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	if pods, ok := g.read(time.Second); ok {
		t.Fatalf("no pods: %v", pods)
	}
	group := newFakeCgroup(t, pods)
	if pods, ok := g.read(time.Second); ok {
		t.Fatalf("before the next scan: %v", pods)
	}
	expectStalls(t, g, scanInterval, Stalls{})
	group.setStalled(t, IO, time.Second)
	expectStalls(t, g, 2*time.Second, Stalls{IO: 0.5})
	if err := os.RemoveAll(pods); err != nil {
		t.Fatal(err)
	}
	if pods, ok := g.read(scanInterval); ok {
		t.Fatalf("after the Pods were deleted: %v", pods)
	}
}

// TestOwnCgroupIsIgnored: this process is in a container of a Pod. The stalls of that Pod, and of the cgroups around
// it, do not count.
func TestOwnCgroupIsIgnored(t *testing.T) {
	pods := filepath.Join(t.TempDir(), "kubepods")
	newFakeCgroup(t, pods)
	newFakeCgroup(t, filepath.Join(pods, "besteffort"))
	burstable := newFakeCgroup(t, filepath.Join(pods, "burstable"))
	agent := newFakeCgroup(t, filepath.Join(pods, "burstable", "pod-agent"))
	container := newFakeCgroup(t, filepath.Join(pods, "burstable", "pod-agent", "container"))
	serving := newFakeCgroup(t, filepath.Join(pods, "burstable", "pod-serving"))
	container.setProcesses(t, 1, os.Getpid())

	g, err := newCgroups([]string{pods}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	expectStalls(t, g, time.Second, Stalls{})
	for _, ours := range []fakeCgroup{fakeCgroup(pods), burstable, agent, container} {
		ours.setStalled(t, CPU, time.Second)
	}
	serving.setStalled(t, CPU, 20*time.Millisecond)
	expectStalls(t, g, time.Second, Stalls{CPU: 0.02})
}

// TestStarved: the line "full" of its own cgroup says how long this process has waited for a CPU.
func TestStarved(t *testing.T) {
	root := t.TempDir()
	own := newFakeCgroup(t, filepath.Join(root, "own"))
	own.setProcesses(t, os.Getpid())
	g, err := newCgroups([]string{root}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	g.read(time.Second)
	if got := g.readStarved(time.Second); got != 0 {
		t.Errorf("without that line: %v", got)
	}
	text := "some avg10=0.00 total=900000\nfull avg10=0.00 total=400000\n"
	if err := os.WriteFile(filepath.Join(string(own), "cpu.pressure"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if first, second := g.readStarved(time.Second), g.readStarved(time.Second); first != 0.4 || second != 0 {
		t.Errorf("%v, and then %v", first, second)
	}
}

// TestShoalPodsAreIgnored: the stalls of Shoal's own Pods do not count, with either driver of the kubelet, and in any class.
func TestShoalPodsAreIgnored(t *testing.T) {
	const mirror, serving = "0a1b2c3d-0000-4000-8000-00000000000a", "0a1b2c3d-0000-4000-8000-00000000000b"
	systemd := func(uid string) string { return strings.ReplaceAll(uid, "-", "_") + ".slice" }
	for name, c := range map[string]struct{ class, mirror, serving string }{
		"cgroupfs":   {"burstable", "pod" + mirror, "pod" + serving},
		"guaranteed": {"", "pod" + mirror, "pod" + serving},
		"systemd": {
			"kubepods-besteffort.slice", "kubepods-besteffort-pod" + systemd(mirror), "kubepods-besteffort-pod" + systemd(serving),
		},
	} {
		t.Run(name, func(t *testing.T) {
			root, kubelet := t.TempDir(), t.TempDir()
			for _, dir := range []string{filepath.Join(mirror, markerVolume), filepath.Join(serving, "volumes")} {
				if err := os.MkdirAll(filepath.Join(kubelet, "pods", dir), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			class := filepath.Join(root, c.class)
			ours := []fakeCgroup{newFakeCgroup(t, root), newFakeCgroup(t, class), newFakeCgroup(t, filepath.Join(class, c.mirror))}
			g, err := newCgroups([]string{root}, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer g.Close()
			g.kubeletDir = kubelet
			expectStalls(t, g, time.Second, Stalls{}) // a node with only Shoal's Pods needs no probe

			other := newFakeCgroup(t, filepath.Join(class, c.serving))
			expectStalls(t, g, scanInterval, Stalls{})
			for _, group := range ours {
				group.setStalled(t, CPU, time.Second)
			}
			other.setStalled(t, CPU, 20*time.Millisecond)
			expectStalls(t, g, time.Second, Stalls{CPU: 0.02})
		})
	}
}

func TestCgroupsBeside(t *testing.T) {
	root := t.TempDir()
	for _, dir := range []string{"a/x", "a/y", "b"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for own, want := range map[string][]string{
		"":                       {"."},
		filepath.Dir(root):       {"."}, // own is not below root
		root:                     nil,   // this process is in root itself
		filepath.Join(root, "b"): {"a"},
		filepath.Join(root, "a"): {"b"},
		root + "/a/x":            {"a/y", "b"},
		root + "/a/gone/deeper":  {"a/x", "a/y", "b"},
	} {
		var got []string
		for _, dir := range cgroupsBeside(root, []string{own}) {
			rel, err := filepath.Rel(root, dir)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, rel)
		}
		if !slices.Equal(got, want) {
			t.Errorf("beside %q: %q, want %q", own, got, want)
		}
	}
}

func TestNamedCgroupMustExist(t *testing.T) {
	if _, err := newCgroups(nil, []string{t.TempDir()}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a directory that is no cgroup: %v", err)
	}
}

// TestInvalidPressureFile: a cgroup with an invalid pressure file is ignored.
func TestInvalidPressureFile(t *testing.T) {
	group := newFakeCgroup(t, filepath.Join(t.TempDir(), "kubepods"))
	if err := os.WriteFile(filepath.Join(string(group), "io.pressure"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	g, err := newCgroups([]string{string(group)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	if pods, ok := g.read(time.Second); ok {
		t.Errorf("%v", pods)
	}
}
