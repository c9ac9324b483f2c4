package member

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestPreloadNodes(t *testing.T) {
	node := func(name, group string) corev1.Node {
		return corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"group": group}}}
	}
	down := node("down", "gpu")
	down.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
	nodes := []corev1.Node{node("c", "gpu"), node("a", "gpu"), node("b", "cpu"), down}
	deleted := replicaOf(&v1alpha1.PreloadConfig{})
	deleted.DeletionTimestamp = new(metav1.Now())
	selected := preloadNodes{nodes, map[string][]string{}}
	for name, tc := range map[string]struct {
		replica *shoalv1alpha1.ModelReplica
		want    []string
	}{
		"nothing is preloaded": {replicaOf(nil), nil},
		"by labels":            {replicaOf(&v1alpha1.PreloadConfig{NodeSelector: map[string]v1alpha1.LabelValue{"group": "gpu"}}), []string{"a", "c"}},
		"without labels":       {replicaOf(&v1alpha1.PreloadConfig{}), []string{"a", "b", "c"}},
		"deleted":              {deleted, nil},
	} {
		if diff := cmp.Diff(tc.want, selected.forReplica(tc.replica)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestDesiredSet(t *testing.T) {
	login := &wire.Login{ACRInstance: "cri-1"}
	three := int32(3)
	kept := replicaOf(&v1alpha1.PreloadConfig{Priority: 7, NodeCount: &three})
	kept.Name = "default.a"
	set := desiredSet([]*replicaState{{replica: replicaOf(nil), login: login}, {replica: kept, candidates: []string{"n1"}}})
	want := wire.Desired{
		Models: []wire.DesiredModel{
			{Name: "default.a", Reference: kept.Spec.Reference, Nodes: []string{"n1"}, NodeCount: 3, Priority: 7, Tier: wire.TierMemory},
			{Name: "default.m", Reference: kept.Spec.Reference, Login: login}, // for Pods on any node
		},
		Registries: []string{"reg.example.com"},
	}
	if diff := cmp.Diff(want, set); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// BenchmarkDesiredSet measures how long it takes to find that the desired set has not changed, with 200 models on 5,000
// nodes.
func BenchmarkDesiredSet(b *testing.B) {
	var nodes []corev1.Node
	for i := range 5000 {
		nodes = append(nodes, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("cn-hangzhou.10.0.%d.%d", i/256, i%256), Labels: map[string]string{"group": "gpu", "zone": "a"}}})
	}
	w := newRegionWatcher(nil, slog.New(slog.DiscardHandler))
	b.ReportAllocs()
	for b.Loop() {
		selected := preloadNodes{nodes, map[string][]string{}}
		var states []*replicaState
		for i := range 200 {
			r := replicaOf(&v1alpha1.PreloadConfig{NodeSelector: map[string]v1alpha1.LabelValue{"group": "gpu"}})
			r.Name = fmt.Sprint(r.Name, i)
			states = append(states, &replicaState{replica: r, candidates: selected.forReplica(r)})
		}
		set := desiredSet(states)
		if w.sent == nil {
			w.sent = new(set)
			for i := range set.Models { // so that they are compared, as in reality
				w.sent.Models[i].Nodes = slices.Clone(set.Models[i].Nodes)
			}
		}
		if err := w.sendDesiredSet(b.Context(), set); err != nil {
			b.Fatal(err)
		}
	}
}

func TestNewReplicaAwaitsItsSecret(t *testing.T) {
	if set := desiredSet([]*replicaState{{replica: replicaOf(nil), awaitsSecret: true}}); len(set.Models) > 0 {
		t.Errorf("mirrors get %+v without a login", set.Models)
	}
}

// TestSourceOfDesiredModel: only the hub's annotation counts, and only for the present image.
func TestSourceOfDesiredModel(t *testing.T) {
	source := clientcache.HuggingFace.Repository("", "a/b")
	for annotation, want := range map[string]string{source: source, "": "", source + "\n": "", strings.Repeat(source, 9): ""} {
		r := replicaOf(nil)
		r.Annotations = map[string]string{shoalv1alpha1.SourceAnnotation: annotation}
		r.Spec.HuggingFaceName, r.Spec.EarlierImages = "a/b", []string{"sha256:" + source + source}
		models := desiredSet([]*replicaState{{replica: r}}).Models
		if len(models) != 2 || models[0].Name != r.Name || models[0].Source != want || models[1].Source != "" {
			t.Errorf("with %q: %+v", annotation, models)
		}
	}
}
