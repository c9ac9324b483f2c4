package byname

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// TestRemedyForIncompleteModel: the Event names the option, however long the list of problems is.
func TestRemedyForIncompleteModel(t *testing.T) {
	const option = "allowIncomplete=true"
	refusal := registries.WithAdvice(&publish.IncompleteError{Problems: []string{strings.Repeat("a shard is missing ", 100)}})
	n := newTeam(t)
	n.admit("hf://o/a")
	n.settle(0, 1)
	n.models[0].Status.Conditions = []metav1.Condition{
		{Type: v1alpha1.ConditionSourceResolved, Status: "False", Reason: "SourceFailed", Message: refusal.Error()},
	}
	n.settle(0, 1, "p0 ModelFailed", option)
	n.admit("hf://o/a " + option)
	n.settle(0, 2, "p1 ModelPreparing")
}
