package nodeview

import (
	"cmp"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestUseOf(t *testing.T) {
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	hoursAgo := func(n time.Duration) time.Time { return now.Add(-n * time.Hour) }
	type world struct {
		d          *v1alpha1.ModelDistribution
		east, west *Cluster
	}
	usedIn := func(c *Cluster, hours time.Duration) { c.Models[0].LastUsed = hoursAgo(hours).Unix() }
	unusedSince := func(w world, hours time.Duration) {
		w.d.Annotations = map[string]string{modeluse.UnusedAnnotation: hoursAgo(hours).Format(time.RFC3339)}
	}
	for name, c := range map[string]struct {
		change    func(world)
		want, gap string
	}{
		"preloaded, and never used": {func(world) {}, "1GiB 0 4 -", ""},
		"Pods in two clusters":      {func(w world) { w.east.Models[0].Pods, w.west.Models[0].Pods = 2, 1 }, "1GiB 3 4 now", ""},
		"used earlier":              {func(w world) { usedIn(w.east, 30); usedIn(w.west, 3) }, "1GiB 0 4 3h ago", ""},
		"a clock that is ahead":     {func(w world) { usedIn(w.east, -1) }, "1GiB 0 4 0s ago", ""},
		"used under the same name":  {func(w world) { usedIn(w.east, 101) }, "1GiB 0 4 -", ""},
		"used on a node that left":  {func(w world) { usedIn(w.east, 30); unusedSince(w, 2) }, "1GiB 0 4 2h ago", ""},
		"idle":                      {func(w world) { unusedSince(w, 72); w.d.Status = v1alpha1.ModelDistributionStatus{} }, "- 0 0 3d ago", ""},
		"being packed": {
			func(w world) {
				w.d.Status = v1alpha1.ModelDistributionStatus{Packing: &v1alpha1.PackingStatus{TotalBytes: 2 << 30}}
			}, "2GiB 0 0 -", "",
		},
		"no replica in a lost cluster": {
			func(w world) { w.d.Status.Clusters[1].Replica, *w.west = "", Cluster{Name: "west", Error: "away"} }, "1GiB 0 2 -", "",
		},
		"a silent node": {func(w world) { usedIn(w.east, 3); w.east.Nodes[0].Places = "?" }, "1GiB ? >=3 <=3h ago", "stopped reporting"},
		"a lost cluster": {
			func(w world) { w.east.Models[0].Pods, *w.west = 2, Cluster{Name: "west", Error: "away"} }, "1GiB >=2 >=2 now", "west may be missing: away",
		},
		"a new tracker":      {func(w world) { w.east.Settled = false }, "1GiB ? >=4 ?", Settling},
		"not in the tracker": {func(w world) { w.east.Models[0].Name = "team.other" }, "1GiB ? >=2 ?", "does not list"},
		"image volumes": {
			func(w world) { w.d.Spec.Targets.Clusters = &v1alpha1.ClusterTargets{Volume: v1alpha1.VolumeImage} }, "1GiB ? 4 ?", "not counted",
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: metav1.NewTime(hoursAgo(100))}}
			d.Status.Bytes = 1 << 30
			var fleet Fleet
			for _, name := range []string{"east", "west"} {
				d.Status.Clusters = append(d.Status.Clusters, v1alpha1.ClusterStatus{Name: name, Replica: "team.m", Ready: true})
				fleet.Clusters = append(fleet.Clusters, Cluster{Name: name, NodesReply: wire.NodesReply{
					Settled: true, Models: []wire.ModelUse{{Name: "team.m"}},
					Nodes: []wire.NodeState{{Places: "D"}, {Places: "M"}, {Places: "A"}, {Places: "-"}},
				}})
			}
			c.change(world{d, &fleet.Clusters[0], &fleet.Clusters[1]})
			u := fleet.UseOf(d)
			got, gaps := strings.Join([]string{u.SizeText(), u.PodsText(), u.NodesText(), u.LastUsedText(now)}, " "), strings.Join(u.Gaps, "\n")
			if got != c.want || !strings.Contains(gaps, c.gap) || (gaps == "") != (c.gap == "") {
				t.Errorf("%q with the gaps %q, want %q with %q", got, gaps, c.want, c.gap)
			}
		})
	}
}

func TestUses(t *testing.T) {
	if u := example().Uses()["team.other"]; u.NodesText() != ">=2" || len(u.Gaps) != 1 {
		t.Errorf("%+v", u)
	}
}

func TestModelsOnLargeNode(t *testing.T) {
	fleet := example()
	b := &fleet.Clusters[0].Nodes[1]
	b.Disk.Stored, b.Uses, b.MoreUses = 10<<30, []wire.NodeUse{{Model: 0, Pods: 1}}, true
	if got := fleet.ModelsOn("b", nil)[0]; got.OtherBytes != 0 || got.Models[0].PodsText() != "1" || got.Models[1].PodsText() != "?" {
		t.Errorf("without the size of an unused copy: %+v", got)
	}
	d := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "other"}}
	d.Status.Bytes, fleet.Clusters[0].Models[1].Reference = 1<<30, "r/other:1"
	if got := fleet.ModelsOn("b", []*v1alpha1.ModelDistribution{d})[0]; got.OtherBytes != 5<<30 || got.Models[1].SizeText() != "1GiB" {
		t.Errorf("with that size: %+v", got)
	}
}

func TestModelsOnNodeAfterRefresh(t *testing.T) {
	fleet := Fleet{Clusters: []Cluster{{NodesReply: wire.NodesReply{
		Models: []wire.ModelUse{{Name: "team.m"}, {Name: "team.m@0123456789ab"}, {Name: "team.other"}},
		Nodes:  []wire.NodeState{{Name: "a", Places: "-D-", Uses: []wire.NodeUse{{Model: 0, Pods: 2}}}},
	}}}}
	got := fleet.ModelsOn("a", nil)[0].Models
	if len(got) != 2 || got[0].PodsText() != "2" || !strings.Contains(got[0].Message, "earlier") || got[1].PodsText() != "?" {
		t.Errorf("%+v", got)
	}
}

func TestCompareNames(t *testing.T) {
	want := []string{"", "gpu", "gpu-2", "gpu-2-a", "gpu-9", "gpu-10", "gpu-12", "gpu-100", "gpu-a", "ip-10-0-9-7", "ip-10-0-10-1"}
	for i, a := range want {
		for k, b := range want {
			if got := CompareNames(a, b); got != cmp.Compare(i, k) {
				t.Errorf("%q and %q give %d", a, b, got)
			}
		}
	}
}
