package hub

import (
	"errors"
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"oras.land/oras-go/v2/registry/remote/errcode"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

func TestDescribeProblem(t *testing.T) {
	packing := func(err error) observed {
		return observed{packing: operationState{Err: errors.Join(err)}}
	}
	full := func(repository *registry.Repository, err error) error {
		if err != nil {
			t.Fatal(err)
		}
		return repository.Explain("push", &errcode.ErrorResponse{StatusCode: http.StatusInsufficientStorage})
	}
	own := full(new(builtin.Client).Open("a/m", registry.Config{}))
	other := full(registry.Open("registry.example.com/a/m", registry.Config{}))
	cluster := func(reason string) observed {
		var r shoalv1alpha1.ModelReplica
		r.Status.Conditions = []metav1.Condition{
			{Type: shoalv1alpha1.ConditionReady, Status: metav1.ConditionFalse, Reason: reason},
		}
		return observed{clusters: []observedCluster{{chosen: true, upToDate: true, replica: &r}}}
	}
	for name, c := range map[string]struct {
		o      observed
		reason string
		needs  []string
	}{
		"words decide nothing":  {packing(errors.New("no room: delete models, or set a Helm value")), "", nil},
		"a Secret is denied":    {packing(deniedError("a", "read")), "", []string{"Helm"}},
		"the built-in registry": {packing(own), "RegistryFull", []string{"Helm", "ModelDistributions"}},
		"another registry":      {packing(other), "", []string{"Registry"}},
		"a cluster needs time":  {cluster("Waiting"), "", nil},
		"no driver":             {cluster("DriverMissing"), "", []string{"ShoalPods"}},
		"nodes refuse it":       {cluster("NotSigned"), "NotSigned", []string{"Helm", "ModelDistributions"}},
	} {
		var status v1alpha1.ModelDistributionStatus
		describeProblem(c.o, &status)
		var want *v1alpha1.ProblemStatus
		if c.needs != nil {
			want = &v1alpha1.ProblemStatus{Reason: c.reason, Needs: c.needs}
		}
		if diff := cmp.Diff(want, status.Problem); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}
