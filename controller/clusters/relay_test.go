package clusters

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/testkit/gitopstest"
)

// TestVerdictsOfTools: what Helm, Flux and Argo CD say about a ModelDelivery.
func TestVerdictsOfTools(t *testing.T) {
	d, now := &shoalv1alpha1.ModelDelivery{ObjectMeta: metav1.ObjectMeta{Generation: 1}}, time.Unix(0, 0)
	answer := func(problem string) func() {
		return func() {
			d.Status.Problem, now = problem, now.Add(conditions.ClusterPatience)
			setConditions(d, now)
		}
	}
	for _, step := range []struct {
		name string
		run  func()
		want gitopstest.Verdict
	}{
		{"carried out", answer(""), gitopstest.Current},
		{"a new request", func() { d.Generation++ }, gitopstest.InProgress},
		{"refused", answer("no"), gitopstest.InProgress},
		{"still refused", answer("no"), gitopstest.Failed},
		{"carried out later", answer(""), gitopstest.Current},
	} {
		step.run()
		if got := gitopstest.JudgeTyped(t, shoalv1alpha1.GroupVersion().WithKind(deliveryKind), d); got != step.want {
			t.Errorf("%s: %s, want %s", step.name, got, step.want)
		}
	}
}
