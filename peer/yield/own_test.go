package yield

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// TestFindOwnCgroup: the process is in the last one of many Pods.
func TestFindOwnCgroup(t *testing.T) {
	const pods, pid = 20, 4711
	mount := t.TempDir()
	root := filepath.Join(mount, "kubepods.slice")
	var last fakeCgroup
	for i := range pods {
		last = newFakeCgroup(t, fmt.Sprintf("%s/pod%02d", root, i))
	}
	last.setProcesses(t, pid)
	path := strings.TrimPrefix(string(last), mount)
	for name, c := range map[string]struct {
		process
		limit int
		own   string
		sure  bool
	}{
		"by its path":                  {process{pid, path}, 0, string(last), true},
		"only cgroups count":           {process{pid, "/"}, pods + 1, string(last), true},
		"a path in a cgroup namespace": {process{pid, "/kubepods.slice/pod00"}, pods + 1, string(last), true},
		"too many cgroups":             {process{pid, "/"}, pods, "", false},
		"not in a Pod":                 {process{pid + 1, "/system.slice"}, pods + 1, "", true},
	} {
		if own, sure := c.findCgroup(root, c.limit); own != c.own || sure != c.sure {
			t.Errorf("%s: %q, %t", name, own, sure)
		}
	}
}

// TestOwnCgroupInKernel: the real hierarchy has this process where its path says.
func TestOwnCgroupInKernel(t *testing.T) {
	for _, mount := range []string{cgroupMount, cgroupMount + "/unified"} {
		if _, err := os.Stat(mount + "/cgroup.controllers"); err != nil {
			continue
		}
		self := thisProcess()
		if own, sure := self.findCgroup(mount, maxWalk); !sure || !self.isIn(own) {
			t.Errorf("%+v is in %q, %t", self, own, sure)
		}
		return
	}
	t.Skip("the machine has no cgroup v2: run make e2e-platforms")
}

func TestPodCgroups(t *testing.T) {
	for text, want := range map[string]string{
		"0::/\n":                     "/m/kubelet.slice/kubelet-kubepods.slice",
		"1:cpu:/x\n":                 "/m/unified/kubelet/kubepods",
		"0::/a/kubepods/burstable\n": "/m/a/kubepods",
		"2:cpu:/\n0::/a.slice/a-kubepods.slice/a-kubepods-burstable.slice/x.scope\n": "/m/unified/a.slice/a-kubepods.slice",
	} {
		if got := (process{path: parseCgroupPath(text)}).podCgroups("/m"); !slices.Contains(got, want) {
			t.Errorf("%q: no %s in %q", text, want, got)
		}
	}
}

func FuzzCgroupPath(f *testing.F) {
	f.Add("1:cpu:/\n0::/../../kubepods/pod\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, dir := range (process{path: parseCgroupPath(text)}).podCgroups("/m") {
			if !strings.HasPrefix(dir, "/m/") {
				t.Errorf("%s is not below the mount", dir)
			}
		}
	})
}

// TestModes: on a machine with Pods, each mode but the full one is a warning. The metric names the mode.
func TestModes(t *testing.T) {
	for want, c := range map[string]struct {
		witness      string
		err          error
		includesSelf bool
	}{
		modePods:     {witness: witnessPods},
		modeWithSelf: {witness: witnessPods, includesSelf: true},
		modeProbe:    {witness: witnessProbe},
		modeBlind:    {witness: witnessProbe, err: ErrNoPressure},
	} {
		var log bytes.Buffer
		metrics := prometheus.NewRegistry()
		g, err := New(Config{HasPods: true, Registerer: metrics, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		g.cgroups.includesSelf = c.includesSelf
		g.announce(t.Context(), g.modeOf(c.witness, c.err), c.err)
		if text := log.String(); !strings.Contains(text, "mode="+want) || strings.Contains(text, "WARN") == (want == modePods) {
			t.Errorf("%s: %s", want, text)
		}
		families, err := metrics.Gather()
		if text := fmt.Sprint(families); err != nil || !strings.Contains(text, `"`+want+`"`) {
			t.Errorf("%s: %s, %v", want, text, err)
		}
	}
}
