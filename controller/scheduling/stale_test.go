package scheduling

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestStaleLabels(t *testing.T) {
	const label = "m.ns" + labelSuffix
	labelled := func(name string) corev1.Node {
		return corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{label: "true"}}}
	}
	nodes := []corev1.Node{labelled("has"), labelled("lacks"), labelled("cordoned"), {ObjectMeta: metav1.ObjectMeta{Name: "plain"}}}
	nodes[2].Spec.Unschedulable = true
	var c Controller
	now := time.Unix(1_700_000_000, 0)
	for _, step := range []struct {
		name     string
		repaired bool
		want     string
	}{
		{"its peer may only restart", false, "map[]"},
		{"it lasts", false, "map[ns.m:[lacks]]"},
		{"it has the model again", true, "map[]"},
		{"another restart", false, "map[]"},
	} {
		has := map[string]map[string]bool{"ns.m": {"has": true, "lacks": step.repaired}}
		if got := fmt.Sprint(c.findStaleLabels(nodes, map[string][]string{label: {"ns.m"}}, has, now)); got != step.want {
			t.Errorf("%s: %s, want %s", step.name, got, step.want)
		}
		now = now.Add(staleAfter)
	}
}
