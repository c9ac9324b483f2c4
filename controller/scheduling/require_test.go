package scheduling

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

func TestRequiredLabels(t *testing.T) {
	pod := func(label string, claims ...string) corev1.Pod {
		p := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default"}}
		for _, c := range claims {
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: c},
			}})
		}
		if label != "" {
			p.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
				NodeSelectorTerms: []corev1.NodeSelectorTerm{{}, {MatchExpressions: []corev1.NodeSelectorRequirement{
					{Key: "zone", Operator: corev1.NodeSelectorOpExists}, {Key: label, Operator: corev1.NodeSelectorOpExists},
				}}},
			}}}
		}
		return p
	}
	models := &modelVolumes{claims: map[client.ObjectKey]string{
		{Namespace: "default", Name: "a"}: "default.a", {Namespace: "default", Name: "b"}: "default.b", {Namespace: "other", Name: "c"}: "other.c",
	}}
	got := requiredLabels([]corev1.Pod{
		pod("a.default.models.shoal.dev/available", "a", "cache"),
		pod("a.b.default.models.shoal.dev/available", "a", "b"),
		pod("c.default.models.shoal.dev/available", "c"), // this namespace has no such model
		pod("another.example.com/label", "a"),
		pod("c.other.models.shoal.dev/available", "a"), // a label of another namespace
		pod("", "a"),
	}, models)
	want := map[string][]string{
		"a.default.models.shoal.dev/available":   {"default.a"},
		"a.b.default.models.shoal.dev/available": {"default.a", "default.b"},
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("%v, want %v", got, want)
	}
	var many []corev1.Pod
	for i := range 2 * maxRequiredLabels {
		many = append(many, pod(fmt.Sprintf("%d.default.models.shoal.dev/available", i), "a"))
	}
	if got := requiredLabels(many, models); len(got) != maxRequiredLabels {
		t.Errorf("the Pods of a namespace get %d labels", len(got))
	}
}

func TestLabelChanges(t *testing.T) {
	const a, ab, old = "a.x" + labelSuffix, "a.b.x" + labelSuffix, "old.x" + labelSuffix
	asked := map[string][]string{a: {"x.a"}, ab: {"x.a", "x.b"}}
	for _, c := range []struct {
		name, has     string // models
		runs          string // the label that a Pod on the node requires
		labels        []string
		added, remove []string
	}{
		{"has nothing", "", "", []string{"zone"}, nil, nil},
		{"has one", "x.a", "", []string{"zone"}, []string{a}, nil},
		{"has both", "x.a x.b", "", []string{a}, []string{ab}, nil},
		{"lost one", "x.a", "", []string{a, ab}, nil, []string{ab}},
		{"no Pod requires it any more", "x.a", "", []string{a, old}, nil, []string{old}},
		{"lost one that a Pod here uses", "x.a", ab, []string{a, ab}, nil, nil},
	} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{}}}
		for _, l := range c.labels {
			n.Labels[l] = "true"
		}
		var added, removed []string
		for label, value := range labelChanges(n, asked, map[string]bool{c.runs: true}, func(model string) bool { return slices.Contains(strings.Fields(c.has), model) }) {
			if value == nil {
				removed = append(removed, label)
			} else {
				added = append(added, label)
			}
		}
		if !slices.Equal(added, c.added) || !slices.Equal(removed, c.remove) {
			t.Errorf("%s: added %v, removed %v", c.name, added, removed)
		}
	}
}
