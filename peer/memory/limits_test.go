package memory

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMeminfo(t *testing.T) {
	const text = "MemTotal: 1000 kB\nMemFree: 300 kB\nActive(file): 150 kB\nInactive(file): 200 kB\nHugePages_Total: 0\n"
	m, err := parseMeminfo(strings.NewReader(text))
	if err != nil || m != (limit{300 << 10, 200 << 10, 1000 << 10}) || m.available() != 500<<10 {
		t.Errorf("%+v, %v", m, err)
	}
	for _, wrong := range []string{"", strings.Replace(text, "300", "x", 1), strings.Replace(text, "MemFree", "Other", 1), "MemTotal: 1 kB\nMemFree: -1 kB\nInactive(file): 1 kB"} {
		if _, err := parseMeminfo(strings.NewReader(wrong)); err == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}

func TestRoom(t *testing.T) {
	for name, c := range map[string]struct {
		all             limits
		cached, reserve int64
		want            int64
	}{
		"free memory":                      {limits{{100, 0, 200}}, 0, 10, 90},
		"inactive pages of others":         {limits{{10, 100, 200}}, 0, 10, 100},
		"inactive pages of models":         {limits{{10, 100, 200}}, 70, 10, 30},
		"all inactive pages are of models": {limits{{10, 100, 200}}, 200, 4, 6},
		"too little is left":               {limits{{10, 0, 200}}, 0, 20, 0},
		"a cgroup has less room":           {limits{{30, 0, 200}, {100, 0, 200}}, 0, 10, 20},
	} {
		if got := c.all.room(c.cached, c.reserve); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
	if got := (limits{{10, 5, 200}, {3, 4, 200}, {100, 0, 200}}).available(); got != 7 {
		t.Errorf("available: %d", got)
	}
}

func TestCcgroupLimits(t *testing.T) {
	root := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		at := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write("kubepods/pod/memory.max", "max\n")
	write("kubepods/memory.max", "1000\n")
	write("kubepods/memory.current", "900\n")
	write("kubepods/memory.stat", "file 700\ninactive_file 300\nactive_file 400\n")
	write("memory/kubepods/pod/memory.limit_in_bytes", "9223372036854771712\n")
	write("memory/kubepods/memory.limit_in_bytes", "2000\n")
	write("memory/kubepods/memory.usage_in_bytes", "1500\n")
	write("memory/kubepods/memory.stat", "inactive_file 1\ntotal_inactive_file 200\n")
	for name, c := range map[string]struct {
		own  string
		want limits
	}{
		"cgroup v2":        {"0::/kubepods/pod\n", limits{{100, 300, 1000}}},
		"cgroup v1":        {"5:memory:/kubepods/pod\n4:cpu,cpuacct:/kubepods\n0::/\n", limits{{500, 200, 2000}}},
		"no limit":         {"0::/system/x\n", nil},
		"not a cgroup":     {"nonsense", nil},
		"out of the mount": {"0::/../../kubepods\n", limits{{100, 300, 1000}}},
	} {
		if got := cgroupLimits(root, c.own, filesV2); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// TestLimitOfCgroupNamespace: in a container, the root of the mount is the container's own cgroup.
func TestLimitOfCgroupNamespace(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{"memory.max": "1000\n", "memory.current": "900\n", "memory.stat": "inactive_file 300\n"} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, own := range []string{"0::/\n", "0::/init.scope\n"} {
		if got := cgroupLimits(root, own, filesV2); !slices.Equal(got, limits{{100, 300, 1000}}) {
			t.Errorf("%q: %v", own, got)
		}
	}
}

func TestMemoryHigh(t *testing.T) {
	for name, c := range map[string]struct {
		max, high  string
		want, hard limits
	}{
		"a container without a limit": {"max", "950", limits{{50, 300, 950}}, nil},
		"below the limit":             {"1000", "950", limits{{50, 300, 950}}, limits{{100, 300, 1000}}},
		"above the limit":             {"1000", "2000", limits{{100, 300, 1000}}, limits{{100, 300, 1000}}},
		"exceeded":                    {"max", "800", limits{{0, 300, 800}}, nil},
		"not set":                     {"max", "max", nil, nil},
	} {
		root := t.TempDir()
		for file, text := range map[string]string{"max": c.max, "high": c.high, "current": "900", "stat": "inactive_file 300"} {
			if err := os.WriteFile(filepath.Join(root, "memory."+file), []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		got, hard := cgroupLimits(root, "0::/\n", filesV2), cgroupLimits(root, "0::/\n", hardFilesV2)
		if !slices.Equal(got, c.want) || !slices.Equal(hard, c.hard) {
			t.Errorf("%s: %v with the hard limits %v, want %v and %v", name, got, hard, c.want, c.hard)
		}
	}
}

func FuzzMeminfo(f *testing.F) {
	f.Add("MemTotal: 1 kB\nMemFree: 1 kB\nInactive(file): 1 kB\n")
	f.Fuzz(func(t *testing.T, text string) {
		m, err := parseMeminfo(strings.NewReader(text))
		if err == nil && (m.free < 0 || m.inactiveFile < 0 || m.available() < 0) {
			t.Errorf("%+v", m)
		}
	})
}
