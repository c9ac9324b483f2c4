package distribution

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
)

// TestUnsignedModel: explain, status and the page show the command, and apply goes on waiting.
func TestUnsignedModel(t *testing.T) {
	for reason, want := range map[string]struct {
		state diagnosis.State
		step  diagnosis.StepState
	}{
		"NotSigned": {diagnosis.StateHeld, diagnosis.StepBlocked}, "NotCopied": {diagnosis.StateHeld, diagnosis.StepBlocked},
		"InProgress": {diagnosis.StateWaiting, diagnosis.StepWaiting}, "NotEnforced": {diagnosis.StateReady, diagnosis.StepDone},
	} {
		d, message := example(6), "run: shoal sign m -n default -- --key cosign.key"
		if reason == "NotCopied" || reason == "InProgress" { // they have no command
			message = "the signature has not reached a registry."
		}
		c := metav1.Condition{Type: v1alpha1.ConditionSigned, Status: metav1.ConditionFalse, Reason: reason, Message: message}
		meta.SetStatusCondition(&d.Status.Conditions, c)
		if c.Type = v1alpha1.ConditionReady; want.state != diagnosis.StateReady {
			meta.SetStatusCondition(&d.Status.Conditions, c)
		}
		got := diagnosis.Describe(d)
		if got.State != string(want.state) || got.Steps[1].State != want.step || !strings.HasSuffix(got.Summary, message) ||
			!strings.Contains(statusPage(statusItem{d, nil}, time.Time{}), message) {
			t.Errorf("%s: %+v", reason, got)
		}
		if settled, err := isSettled(d); err != nil || settled != (want.state == diagnosis.StateReady) {
			t.Errorf("%s: settled: %t, %v", reason, settled, err)
		}
	}
}
