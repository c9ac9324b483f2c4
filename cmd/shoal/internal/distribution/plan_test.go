package distribution

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
)

const gib = 1 << 30

// secondVersion returns version 2 of a model, for two registries and the nodes with nodegroup=dev.
func secondVersion(change ...func(*v1alpha1.ModelDistribution)) *v1alpha1.ModelDistribution {
	md := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "qwen3-8b-v2"},
		Spec: v1alpha1.ModelDistributionSpec{
			ModelName: "qwen3-8b", ModelVersion: "v2",
			ModelSource: v1alpha1.ModelSource{OSS: &v1alpha1.OSSSource{Region: "cn-hangzhou", Bucket: "models-poc", Path: "/qwen3-8b/v2"}},
			Targets: v1alpha1.Targets{Clusters: &v1alpha1.ClusterTargets{AllClusters: true, PreloadConfig: &v1alpha1.PreloadConfig{
				NodeSelector: map[string]v1alpha1.LabelValue{"nodegroup": "dev"},
			}}},
		},
	}
	for _, c := range change {
		c(md)
	}
	return md
}

// newSurvey returns the answers for a model with four files of 4 GiB and a layer of two small files. The model is packed into
// the second registry, because it is in the region of the source. This registry lacks one of the large files. The first
// registry has nothing.
func newSurvey(change ...func(*registries.Survey)) *registries.Survey {
	s := &registries.Survey{
		Revision: "sha256:4be1", Order: []int{1, 0},
		Layers: []registries.SurveyLayer{{Files: 2, Bytes: 100, Size: 4096}},
		Registries: []registries.SurveyRegistry{
			{Host: "b.example.com", Reference: "b.example.com/test/qwen3-8b:v2", Region: "cn-beijing", Has: make([]bool, 5)},
			{Host: "a.example.com", Reference: "a.example.com/qwen/qwen3-8b:v2", Region: "cn-hangzhou", Has: []bool{true, true, true, false, true}},
		},
	}
	for range 4 {
		s.Layers = append(s.Layers, registries.SurveyLayer{Files: 1, Bytes: 4 * gib, Size: 4*gib + 4096})
	}
	for _, c := range change {
		c(s)
	}
	return s
}

var twoNodes = matchingNodes{nodes: []nodeEstimate{{Name: "node-2", DiskBytes: 10 * gib, MemoryBytes: 8 * gib}, {Name: "node-1", DiskBytes: 100 * gib, MemoryBytes: 64 * gib}}}

func TestEstimate(t *testing.T) {
	const shard, small = 4*gib + 4096, 4096
	const whole = 4*shard + small
	type moved struct {
		Read                int64
		By0, By1            string
		Send0, Send1        int64
		Mount0, Mount1      int64
		Nodes, Wanted, Fits int
		Problems            int
	}
	unreachable := func(i int) func(*registries.Survey) {
		return func(s *registries.Survey) { s.Registries[i].Err, s.Registries[i].Has = errors.New("no answer"), nil }
	}
	for name, tc := range map[string]struct {
		md     *v1alpha1.ModelDistribution
		survey *registries.Survey
		found  matchingNodes
		want   moved
		says   string // a part of the problems or notes
	}{
		"one large file is new": {
			secondVersion(), newSurvey(), matchingNodes{},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard}, "",
		},
		"no registry has anything": {
			secondVersion(), newSurvey(func(s *registries.Survey) { s.Registries[1].Has = make([]bool, 5) }), matchingNodes{},
			moved{Read: 16*gib + 100, By0: "copy", By1: "push", Send0: whole, Send1: whole}, "",
		},
		"a registry that does not answer gets everything": {
			secondVersion(), newSurvey(unreachable(0)), matchingNodes{},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Problems: 1}, "b.example.com/test/qwen3-8b:v2 cannot be read: no answer",
		},
		"the model is packed into another registry if the first does not answer": {
			secondVersion(), newSurvey(unreachable(1)), matchingNodes{},
			moved{Read: 16*gib + 100, By0: "push", By1: "copy", Send0: whole, Send1: whole, Problems: 1}, "a.example.com",
		},
		"no registry answers": {
			secondVersion(), newSurvey(unreachable(0), unreachable(1)), matchingNodes{},
			moved{Read: 16*gib + 100, By0: "copy", By1: "push", Send0: whole, Send1: whole, Problems: 2}, "",
		},
		"two repositories of one registry": {
			secondVersion(), newSurvey(func(s *registries.Survey) { s.Registries[0].Host = "a.example.com" }), matchingNodes{},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Mount0: whole, Send1: shard}, "",
		},
		"an image in one of the registries": {
			secondVersion(), newSurvey(func(s *registries.Survey) { s.SourceHost = "a.example.com" }), matchingNodes{},
			moved{By0: "copy", By1: "copy", Send0: whole, Mount1: shard}, "",
		},
		"an image elsewhere": {
			secondVersion(), newSurvey(func(s *registries.Survey) { s.SourceHost = "c.example.com" }), matchingNodes{},
			moved{Read: 4 * gib, By0: "copy", By1: "copy", Send0: whole, Send1: shard}, "",
		},
		"it is packed already, and a registry was added": {
			secondVersion(), newSurvey(func(s *registries.Survey) {
				s.Packed, s.Registries[1].Has = true, []bool{true, true, true, true, true}
			}), matchingNodes{},
			moved{By0: "copy", By1: "copy", Send0: whole}, "",
		},
		"a source that cannot be listed": {
			secondVersion(), newSurvey(func(s *registries.Survey) { s.Layers, s.SourceErr = nil, errors.New("use spec.modelSource.oss") }), twoNodes,
			moved{By0: "copy", By1: "push", Nodes: 2, Wanted: 2, Problems: 1}, "cannot be listed: use spec.modelSource.oss",
		},
		"paused, and the version is taken": {
			secondVersion(func(md *v1alpha1.ModelDistribution) { md.Spec.Paused = true }), newSurvey(func(s *registries.Survey) { s.ConflictsWith = "team/first" }), matchingNodes{},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Problems: 2}, "team/first",
		},
		"one node of two is too small": {
			secondVersion(), newSurvey(), twoNodes,
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Nodes: 2, Wanted: 2, Fits: 1, Problems: 1}, "only 1 of 2 nodes have enough space",
		},
		"one node is enough": {
			secondVersion(func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Clusters.PreloadConfig.NodeCount = new(int32(1)) }), newSurvey(), twoNodes,
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Nodes: 2, Wanted: 1, Fits: 1}, "",
		},
		"no memory is large enough, the disks are": {
			secondVersion(func(md *v1alpha1.ModelDistribution) {
				md.Spec.Targets.Clusters.PreloadConfig.Tier = v1alpha1.TierMemory
			}), newSurvey(), matchingNodes{nodes: []nodeEstimate{{Name: "a", DiskBytes: whole, MemoryBytes: gib}}},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Nodes: 1, Wanted: 1, Problems: 1}, "set preloadConfig.tier to Disk",
		},
		"a node that does not report its space": {
			secondVersion(), newSurvey(), matchingNodes{nodes: []nodeEstimate{{Name: "a"}}},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Nodes: 1, Wanted: 1, Problems: 1}, "only 0 of 1 nodes have enough space",
		},
		"the disk is enough if the spec does not ask for memory": {
			secondVersion(), newSurvey(), matchingNodes{nodes: []nodeEstimate{{Name: "a", DiskBytes: whole, MemoryBytes: gib}}},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard, Nodes: 1, Wanted: 1, Fits: 1}, "",
		},
		"no preloading": {
			secondVersion(func(md *v1alpha1.ModelDistribution) { md.Spec.Targets.Clusters.PreloadConfig = nil }), newSurvey(), twoNodes,
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard}, "",
		},
		"nodes that the user cannot list": {
			secondVersion(), newSurvey(), matchingNodes{err: errors.New("nodes is forbidden")},
			moved{Read: 4 * gib, By0: "copy", By1: "push", Send0: whole, Send1: shard}, "nodes is forbidden",
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEstimate(tc.md, tc.survey, tc.found)
			got := moved{
				Read: e.Source.ReadBytes, By0: e.Registries[0].By, By1: e.Registries[1].By,
				Send0: e.Registries[0].SendBytes, Send1: e.Registries[1].SendBytes,
				Mount0: e.Registries[0].MountBytes, Mount1: e.Registries[1].MountBytes,
				Nodes: len(e.Clusters.Nodes), Wanted: e.Clusters.Wanted, Problems: len(e.Problems),
			}
			for _, n := range e.Clusters.Nodes {
				if n.Fits {
					got.Fits++
				}
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
			for _, r := range e.Registries {
				if sum := r.SendBytes + r.MountBytes + r.HasBytes; sum != e.Source.ImageBytes {
					t.Errorf("%s: %d bytes of %d", r.Reference, sum, e.Source.ImageBytes)
				}
			}
			if all := strings.Join(append(e.Problems, e.Notes...), "\n"); !strings.Contains(all, tc.says) {
				t.Errorf("%s\nwant: %s", all, tc.says)
			}
		})
	}
}

func TestChosenClusters(t *testing.T) {
	for _, tc := range []struct {
		targets *v1alpha1.ClusterTargets
		want    string
	}{
		{nil, "none, only registries"},
		{&v1alpha1.ClusterTargets{AllClusters: true}, "all clusters of the hub, including those added later"},
		{&v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{"beijing", "hangzhou"}}, "beijing, hangzhou"},
		{&v1alpha1.ClusterTargets{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"env": "production"}}}, "those with the labels env=production"},
	} {
		if got := chosenClusters(tc.targets); got != tc.want {
			t.Errorf("%q, want %q", got, tc.want)
		}
	}
}

func TestPlanPage(t *testing.T) {
	for name, tc := range map[string]struct {
		survey *registries.Survey
		found  matchingNodes
		result string
		notes  []string
	}{
		"plan-second.txt": {newSurvey(), matchingNodes{nodes: twoNodes.nodes[1:]}, "created", nil},
		"plan-blocked.txt": {newSurvey(func(s *registries.Survey) {
			s.Registries[0].Err, s.ConflictsWith = errors.New("registry b.example.com, repository test/qwen3-8b: resolve v2: the registry fails"), "team/first"
		}), twoNodes, "configured", nil},
		"plan-unlisted.txt": {newSurvey(func(s *registries.Survey) {
			s.Layers, s.Revision, s.SourceErr = nil, "", errors.New("this version of Shoal reads models from OSS and from registries")
			s.Registries[0].Has, s.Registries[1].Has = nil, nil
		}), twoNodes, "", []string{"the API server has not checked the file: it may not be patched"}},
		"plan-packed.txt": {newSurvey(func(s *registries.Survey) {
			s.Packed, s.Registries[1].Has = true, []bool{true, true, true, true, true}
		}), matchingNodes{}, "unchanged", nil},
	} {
		e := newEstimate(secondVersion(), tc.survey, tc.found)
		e.Result = tc.result
		for _, n := range tc.notes {
			e.note("%s", n)
		}
		golden(t, name, e.page())
	}
}

func TestPlanWithLimit(t *testing.T) {
	md := secondVersion()
	size := newEstimate(md, newSurvey(), matchingNodes{}).Source.Bytes
	for limit, blocked := range map[int64]bool{0: false, size - 1: true, size: false} {
		md.Spec.MaxBytes = &limit
		problems := strings.Join(newEstimate(md, newSurvey(), matchingNodes{}).Problems, "\n")
		if strings.Contains(problems, "spec.maxBytes") != blocked {
			t.Errorf("%d bytes with a limit of %d: %q", size, limit, problems)
		}
	}
}

func TestPlanSaysWhatIsLeftOut(t *testing.T) {
	survey := newSurvey(func(s *registries.Survey) { s.LeftOut = "weights=one left out a.bin" })
	if page := newEstimate(secondVersion(), survey, matchingNodes{}).page(); !strings.Contains(page, "Left out:\n  weights=one left out a.bin\n") {
		t.Error(page)
	}
}
