package distribution

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

var update = flag.Bool("update", false, "rewrite the files of testdata")

// golden compares got with a file of testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", file, diff)
	}
}

var noon = time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)

func withAge(ago time.Duration) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) { d.CreationTimestamp = metav1.NewTime(noon.Add(-ago)) }
}

func withSummary(packed, registries, clusters, nodes string) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) {
		d.Status.Summary = v1alpha1.Summary{Packed: packed, Registries: registries, Clusters: clusters, Preloaded: nodes, InMemory: nodes}
	}
}

// bad returns a ModelDistribution with every kind of problem, and with a message that tries to move the cursor.
func bad() *v1alpha1.ModelDistribution {
	return example(2, withAge(26*time.Minute), func(d *v1alpha1.ModelDistribution) { d.Generation, d.Status.Revision = 3, imageDigest },
		withRegistry(1, v1alpha1.RegistryFailed, 4<<30, "push-secret is refused:\n\x1b[2J401 Unauthorized"),
		withCluster(0, false, "waits for a registry", v1alpha1.NodesStatus{Wanted: 3}),
		withCluster(1, true, "", v1alpha1.NodesStatus{Wanted: 20, OnDisk: 2, InMemory: 1, Failed: 18, Failures: []v1alpha1.NodeFailure{
			{Node: "node-7", Reason: "DiskFull", Message: "16GiB are needed and 3GiB free"}, {Node: "node-8", Reason: "MemoryTooSmall"},
		}}),
		withCondition(v1alpha1.ConditionSynced, "RegistryFailed", "1 of 2 registries has the image"),
		withSummary("100%", "1/2", "1/2", "1/23"))
}

func TestStatusPage(t *testing.T) {
	for name, d := range map[string]*v1alpha1.ModelDistribution{
		"new": {ObjectMeta: metav1.ObjectMeta{Name: "new", Namespace: "default", Generation: 1, CreationTimestamp: metav1.NewTime(noon)}, Spec: example(0).Spec},
		"packing": example(1, withAge(90*time.Second),
			withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 2 << 30, ReusedBytes: 6 << 30, BytesPerSecond: 256 << 20}),
			withCondition(v1alpha1.ConditionPackaged, "Packing", "2 of 9 layers are pushed")),
		"stalled": example(1, withAge(26*time.Hour), withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 2 << 30})),
		"ready":   example(6, withAge(50*24*time.Hour), withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 16 << 30}), withRegistry(0, v1alpha1.RegistrySynced, 16<<30, "")),
		"bad":     bad(),
	} {
		t.Run(name, func(t *testing.T) { golden(t, "status-"+name+".txt", statusPage(statusItem{d, nil}, noon)) })
	}
}

func TestStatusTable(t *testing.T) {
	fresh := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Name: "new", Namespace: "team", CreationTimestamp: metav1.NewTime(noon)}, Spec: example(0).Spec,
	}
	annotated := func(entry string, phase v1alpha1.Phase) *v1alpha1.ModelDistribution {
		d := distributionFor(t, "team", entry)
		d.CreationTimestamp, d.Status.Phase = metav1.NewTime(noon.Add(-50*24*time.Hour)), phase
		return d
	}
	busy := &nodeview.Use{Bytes: 16 << 30, Pods: 12, WaitingPods: 1, Nodes: 3, Received: wire.Received{RegistryBytes: 16 << 30, PeerBytes: 32 << 30}}
	settled := []statusItem{
		{annotated("hf://Qwen/Qwen3-8B", v1alpha1.PhaseReady), busy},
		{annotated("oci://r.example.com/a:v1", v1alpha1.PhaseIdle), &nodeview.Use{LastUsed: noon.Add(-30 * 24 * time.Hour)}},
	}
	partly := &nodeview.Use{Bytes: 16 << 30, Nodes: 2, MoreNodes: true, MorePods: true, Gaps: []string{"A cluster\x1b[2J is away."}}
	moving := []statusItem{{bad(), partly}, {bad(), partly}, {fresh, &nodeview.Use{}}}
	watched := []statusItem{{bad(), nil}, {fresh, nil}}
	golden(t, "status-table.txt", joinParts(
		StatusOptions{}.text("team", settled, noon), StatusOptions{All: true}.text("", moving, noon),
		StatusOptions{}.text("team", watched, noon), StatusOptions{Name: "hf://Qwen/Qwen3-8B"}.text("team", settled[:1], noon)))
}

func TestGapLinesAreFew(t *testing.T) {
	const want = "a\nb\n3 more reasons for unknown figures are in the output of --json.\n"
	if got := gapLines([]string{"e", "a", "d", "a", "c", "b"}); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestNodePages(t *testing.T) {
	models := []wire.ModelUse{
		{Name: "a.chat", Reference: "r/a@sha256:1", Bytes: 16 << 30}, {Name: "a.next", Reference: "r/a@sha256:2", Bytes: 4 << 30},
		{Name: "b.chat", Reference: "r/b@sha256:1", Bytes: 16 << 30},
	}
	used := wire.NodeState{
		Name: "gpu-2", Places: "MFD", Disk: wire.Disk{Size: 500 << 30, Free: 100 << 30, Stored: 50 << 30, Room: -5},
		Uses:      []wire.NodeUse{{Model: 0, Pods: 2}, {Model: 2, LastUsed: noon.Add(-26 * time.Hour).Unix()}},
		Transfers: []wire.Transfer{{Model: 1, Bytes: 1 << 30, Total: 4 << 30, Error: "no room"}},
		Problems:  []wire.Problem{{Reason: "WrongClock", Message: "set it"}}, Received: wire.Received{PeerBytes: 17 << 30},
	}
	silent := wire.NodeState{Name: "gpu-2", Places: "?", Silent: true, Disk: used.Disk}
	empty := wire.NodeState{Name: "gpu-10", Places: "---", Disk: wire.Disk{Size: 500 << 30, Free: 450 << 30, Room: 350 << 30}}
	fleet := nodeview.Fleet{Clusters: []nodeview.Cluster{
		{Name: "east", NodesReply: wire.NodesReply{Models: models, Nodes: []wire.NodeState{empty, used}}},
		{Name: "west", NodesReply: wire.NodesReply{Models: models[:1], Nodes: []wire.NodeState{silent}}},
	}}
	pages := []string{nodesTable(fleet.Nodes())}
	for _, n := range fleet.ModelsOn("gpu-2", nil) {
		pages = append(pages, nodePage(n, noon))
	}
	golden(t, "status-nodes.txt", joinParts(pages...))
}

func TestSourceText(t *testing.T) {
	for want, s := range map[string]v1alpha1.ModelSource{
		"oss://b":                    {OSS: &v1alpha1.OSSSource{Bucket: "b", Path: "/"}},
		"s3://b/a/c":                 {S3: &v1alpha1.S3Source{Bucket: "b", Path: "a/c/"}},
		"modelscope://Qwen/Q@master": {ModelScope: &v1alpha1.ModelScopeSource{Model: "Qwen/Q", Revision: "master"}},
		"hf://gpt2@main":             {HuggingFace: &v1alpha1.HuggingFaceSource{Model: "gpt2", Revision: "main"}},
		"image:r.example.com/a/b:v1": {Image: &v1alpha1.ImageSource{Reference: "r.example.com/a/b:v1"}},
		"pvc:models/run-42":          {PVC: &v1alpha1.PVCSource{ClaimName: "models", Path: "run-42"}},
		"-":                          {},
	} {
		if got := diagnosis.SourceText(&s); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// Without a terminal, only changed lines are printed. A line does not count as changed if only its age or alignment has.
func TestScreenPrintsChanges(t *testing.T) {
	var out bytes.Buffer
	s := screen{out: &out}
	d := example(2, withAge(0))
	show := func() string {
		t.Helper()
		out.Reset()
		shown := d.DeepCopy()
		if err := s.show(func(now time.Time) string { return statusPage(statusItem{shown, nil}, now) }); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	if got := show(); !strings.Contains(got, "Name:") || !strings.Contains(got, "m.cn-beijing") {
		t.Errorf("the first page:\n%s", got)
	}
	if got := show(); got != "" {
		t.Errorf("without a change:\n%s", got)
	}
	withRegistry(1, v1alpha1.RegistryCopying, 4<<30, "")(d)
	if got, want := show(), "m.cn-beijing/qwen3-8b:v1   Copying  4GiB of 16GiB\n"; got != want {
		t.Errorf("after a change: %q, want %q", got, want)
	}
}

func TestScreenDrawsOnATerminal(t *testing.T) {
	var out bytes.Buffer
	s := screen{out: &out, terminal: true}
	for range 2 {
		out.Reset()
		if err := s.show(func(time.Time) string { return "page\n" }); err != nil {
			t.Fatal(err)
		}
		if want := "\x1b[H\x1b[2Jpage\n"; out.String() != want {
			t.Errorf("%q, want %q", out.String(), want)
		}
	}
}
