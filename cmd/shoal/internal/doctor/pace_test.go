package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/cmd/shoal/internal/nodeprobe"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
)

func speeds(diskMB, linkMB, cacheGiB int64) nodespeed.Speeds {
	return nodespeed.Speeds{WriteRate: diskMB * 1e6, LinkRate: linkMB * 1e6, WriteCache: cacheGiB << 30}
}

// TestPace gives the same speeds to a probe and to a peer's report.
func TestPace(t *testing.T) {
	for name, tc := range map[string]struct {
		speeds nodespeed.Speeds
		want   string
	}{
		"slow disk":    {speeds(125, 3125, 40), "link carries 3125 MB/s. About 40GiB can wait in memory, so a model of 140GiB needs the disk for about 14m18s"},
		"much memory":  {speeds(125, 3125, 150), "enough for a model of 140GiB"},
		"unknown link": {speeds(125, 0, 40), "probably sets the pace of large models. n1 writes about 125 MB/s, and its link reports no speed; 1.0 Gbit/s"},
		"slow link":    {speeds(250, 125, 40), "n1: the disk keeps up"},
		"fast disk":    {speeds(2000, 0, 40), "n1: the disk keeps up"},
		"unknown disk": {speeds(0, 3125, 40), "not known; it matters for models of more than about 40GiB"},
		"no speeds":    {speeds(0, 0, 0), "each node has room"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, f := &Config{ModelSize: 140 << 30}, healthy(t)
			d := &f.fleet.value.Clusters[0].Nodes[0].Disk
			d.Room, d.WriteRate, d.LinkRate, d.WriteCache = 1<<40, tc.speeds.WriteRate, tc.speeds.LinkRate, tc.speeds.WriteCache
			var before, after Report
			judgeProbedFiles(&before, cfg, []probe{{node: f.nodes.value[0], result: nodeprobe.Result{Room: d.Room, Speeds: tc.speeds}}})
			judgeDisks(&after, cfg, f)
			for _, r := range []Report{before, after} {
				if r.Count(OK) != len(r.Findings) || !strings.Contains(r.Findings[len(r.Findings)-1].Says, tc.want) {
					t.Errorf("%+v, want %q", r.Findings, tc.want)
				}
			}
		})
	}
}

func TestPaceDescribesLongestWait(t *testing.T) {
	nodes := map[string]nodespeed.Speeds{"a": speeds(250, 0, 10), "b": speeds(125, 0, 200)}
	for size, want := range map[int64]string{0: "b writes", 140 << 30: "a writes"} {
		var r Report
		if judgePace(&r, nodes, size); len(r.Findings) != 1 || !strings.Contains(fmt.Sprint(r), want) {
			t.Errorf("%+v, want %q", r.Findings, want)
		}
	}
}

func TestSmallPages(t *testing.T) {
	for _, small := range []bool{false, true} {
		f := healthy(t)
		f.fleet.value.Clusters[0].Nodes[0].Disk.SmallPages = small
		var r Report
		judgeDisks(&r, &Config{}, f)
		last := r.Findings[len(r.Findings)-1]
		if says := strings.HasPrefix(last.Says, "n1: Linux gives models no pages of 2 MiB"); says != small || last.Level != OK {
			t.Errorf("small pages %v: %+v", small, r.Findings)
		}
	}
}
