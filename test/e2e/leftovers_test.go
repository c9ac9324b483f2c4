package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// Clusters start and end, and one of them is killed while it starts. Then the machine has to be as before.
// SHOAL_E2E_ROUNDS sets the number of rounds.
func TestNothingIsLeft(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make e2e")
	}
	rounds := 3
	if s := os.Getenv("SHOAL_E2E_ROUNDS"); s != "" {
		var err error
		if rounds, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}
	command := buildProgram(t, "../cluster/cmd/cluster")
	dir := filepath.Join(t.TempDir(), "world")
	before := tidyMachine(t)
	for i := range rounds {
		began := time.Now()
		if i == rounds/2 {
			killedHalfWay(t, command, dir)
			t.Logf("round %d: killed half-way", i+1)
			continue // the next one cleans up
		}
		up := exec.CommandContext(within(t), command, "up", "--tools", tools, "--dir", dir)
		if out, err := up.CombinedOutput(); err != nil {
			t.Fatalf("round %d: %v\n%s", i+1, err, out)
		}
		running := time.Now()
		if out, err := exec.CommandContext(within(t), command, "down").CombinedOutput(); err != nil {
			t.Fatalf("round %d: %v\n%s", i+1, err, out)
		}
		t.Logf("round %d: up in %.1f s, down in %.1f s", i+1, running.Sub(began).Seconds(), time.Since(running).Seconds())
		compare(t, before, machineState(t))
	}
}

// killedHalfWay kills the command that starts a cluster. At that time, the API server is ready, and the nodes are not.
func killedHalfWay(t *testing.T, command, dir string) {
	t.Helper()
	up := exec.CommandContext(within(t), command, "up", "--tools", tools, "--dir", dir)
	steps, err := up.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := up.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(steps)
	for lines.Scan() && !strings.Contains(lines.Text(), "API server is ready") {
	}
	if err := up.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := up.Wait(); err == nil {
		t.Fatal("the command had ended before it was killed")
	}
}

// Closing a world leaves nothing behind, either. While a world exists, a second one in its slot is refused.
func TestOneWorldAtATime(t *testing.T) {
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make e2e")
	}
	before := tidyMachine(t)
	cfg := cluster.Config{Tools: tools, Dir: filepath.Join(t.TempDir(), "world")}
	w, err := cluster.New(within(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.New(within(t), cfg); err == nil || !strings.Contains(err.Error(), "wait for its end") {
		t.Errorf("a second world: %v", err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	compare(t, before, machineState(t))
}

// The hosts of worlds in different slots reach this machine at one address, also after the first world
// has ended. A world without a free slot is refused.
func TestWorldsSideBySide(t *testing.T) {
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make e2e")
	}
	before := tidyMachine(t)
	var hosts []*cluster.Host
	var ends []func() error
	for range cluster.Slots {
		w, err := startInFreeSlot(within(t), cluster.Config{Tools: tools, Dir: t.TempDir()})
		must(t, err)
		end := sync.OnceValue(w.Close)
		t.Cleanup(func() { must(t, end()) })
		h, err := w.AddHost(within(t), "client")
		must(t, err)
		hosts, ends = append(hosts, h), append(ends, end)
	}
	_, err := startInFreeSlot(within(t), cluster.Config{Tools: tools, Dir: t.TempDir()})
	if !errors.Is(err, cluster.ErrBusy) {
		t.Fatalf("a world beyond the last slot: %v", err)
	}
	clients := make(chan string, len(hosts))
	services := &sample{reach: map[string]string{}}
	url := services.serve(t, "machine", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		clients <- r.RemoteAddr
	}))
	for slot, h := range hosts {
		_, err := h.Start(within(t), "curl", nil, "curl", "--noproxy", "*", url)
		must(t, err)
		if from := wait.Receive(t, "a request of "+h.IP, clients); !strings.HasPrefix(from, h.IP+":") {
			t.Errorf("the request of %s came from %s", h.IP, from)
		}
		must(t, ends[slot]())
	}
	compare(t, before, machineState(t))
}

// tidyMachine returns the state of the machine without what a killed run has left in any slot. The next world
// there removes that, which would count as a change.
func tidyMachine(t *testing.T) map[string][]string {
	t.Helper()
	for slot := range cluster.Slot(cluster.Slots) {
		w, err := cluster.New(within(t), cluster.Config{Tools: tools, Dir: t.TempDir(), Slot: slot})
		must(t, err)
		must(t, w.Close())
	}
	return machineState(t)
}

// machineState returns everything that a cluster could leave behind, as lines by kind.
func machineState(t *testing.T) map[string][]string {
	t.Helper()
	state := map[string][]string{}
	read := func(kind string, argv ...string) {
		out, err := exec.CommandContext(within(t), argv[0], argv[1:]...).Output()
		if err != nil {
			t.Fatalf("%v: %v", argv, err)
		}
		state[kind] = strings.Split(strings.TrimSpace(string(out)), "\n")
		slices.Sort(state[kind])
	}
	read("interfaces", "sh", "-c", "ls /sys/class/net")
	read("routes", "ip", "route")
	read("mounts", "sh", "-c", "cut -d' ' -f5 /proc/self/mountinfo")
	read("sysctls", "sh", "-c", "cd /proc/sys && grep -H . vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes net/ipv4/ip_forward")
	for _, ns := range []string{"net", "mnt"} {
		read(ns+" namespaces", "sh", "-c", "readlink /proc/[0-9]*/ns/"+ns+" | sort -u")
	}
	state["processes"] = clusterProcesses(t)
	var groups []string
	err := filepath.WalkDir("/sys/fs/cgroup", func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			groups = append(groups, path)
		}
		return nil // one may go while we look
	})
	if err != nil {
		t.Fatal(err)
	}
	state["cgroups"] = groups
	return state
}

// clusterProcesses returns the running processes of the programs that a cluster consists of.
func clusterProcesses(t *testing.T) []string {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, file := range all {
		raw, err := os.ReadFile(file)
		if err != nil {
			continue // it has ended
		}
		program, _, _ := bytes.Cut(raw, []byte{0})
		if strings.HasPrefix(string(program), tools) || bytes.Contains(raw, []byte("containerd-shim")) {
			found = append(found, string(bytes.ReplaceAll(raw, []byte{0}, []byte{' '})))
		}
	}
	return found
}

func compare(t *testing.T, before, after map[string][]string) {
	t.Helper()
	for kind, now := range after {
		for _, line := range now {
			if !slices.Contains(before[kind], line) {
				t.Errorf("%s: %q is new", kind, line)
			}
		}
		for _, line := range before[kind] {
			if !slices.Contains(now, line) {
				t.Errorf("%s: %q is gone", kind, line)
			}
		}
	}
}
