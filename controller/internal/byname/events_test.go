package byname

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/sources"
)

func TestPodHearsOfMissingSignature(t *testing.T) {
	const command = "shoal sign use-m-0123456789abcdef -n prod -- --key cosign.key"
	var md v1alpha1.ModelDistribution
	md.Status.Conditions = []metav1.Condition{{
		Type: v1alpha1.ConditionReady, Status: metav1.ConditionFalse, Reason: conditions.ReasonNotSigned,
		Message: strings.Repeat("long ", 180) + command,
	}}
	if got := new(request).describe(&md, ""); got.reason != reasonFailed || !strings.Contains(got.message, command) {
		t.Errorf("%+v", got)
	}
}

func TestPodHearsOfDelay(t *testing.T) {
	const delay = "the hub limits the rate of requests (status 429). Shoal waits until 2027-01-08T12:05:00Z"
	for _, reason := range []string{conditions.ReasonQueued, conditions.ReasonSourcePauses} {
		var md v1alpha1.ModelDistribution
		md.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionPackaged, Status: metav1.ConditionFalse, Reason: reason, Message: delay}}
		if got := new(request).describe(&md, ""); got.reason != reasonPreparing || !strings.Contains(got.message, delay) {
			t.Errorf("%+v", got)
		}
	}
}

func TestPodHearsOfLoginOnlyIfItHelps(t *testing.T) {
	for message, want := range map[string]int{
		"connection refused":                               0,
		"it is gated" + sources.LoginAdvice:                1,
		strings.Repeat("long ", 180) + sources.LoginAdvice: 1,
	} {
		var md v1alpha1.ModelDistribution
		md.Status.Conditions = []metav1.Condition{{
			Type: v1alpha1.ConditionSourceResolved, Status: metav1.ConditionFalse, Reason: "SourceFailed", Message: message,
		}}
		if got := new(request).describe(&md, ""); strings.Count(got.message, "secret=NAME") != want {
			t.Errorf("%+v", got)
		}
	}
}
