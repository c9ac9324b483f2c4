// Package diagnosis finds the one reason why a ModelDistribution is not Ready. It reads only the
// object. The hub's metrics and the commands call it, so that both report the same state.
package diagnosis

import (
	"fmt"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Finding is the one reason why a ModelDistribution is not Ready.
type Finding struct {
	State    State      `json:"state"`
	Summary  string     `json:"says"`            // one or two sentences
	Advice   string     `json:"do,omitempty"`    // what to do, if the messages in Summary do not say it
	Evidence []Evidence `json:"chain,omitempty"` // where the reason was found, from the condition down to the node
	// Needs are the rights for the remedies in Summary and Advice.
	Needs problem.Needs `json:"-"`
}

// State says whether a person has to do something.
type State string

const (
	StateReady    State = "Ready"    // there is no problem
	StateWaiting  State = "Waiting"  // there is no problem, but it takes time
	StateHeld     State = "Held"     // a person has to fix a problem
	StatePaused   State = "Paused"   // spec.paused is true
	StateDeleting State = "Deleting" // it is being deleted
	StateIdle     State = "Idle"     // it was freed, because no Pod uses it

	StateElsewhere State = "Elsewhere" // the namespace has only its claim
)

// Evidence is a part of the status from which a finding follows.
type Evidence struct {
	Kind    string `json:"kind"` // condition, registry, cluster or node
	Name    string `json:"name"`
	State   string `json:"state,omitempty"`
	Message string `json:"message,omitempty"`
}

// Find returns the first finding that applies. Problems that a person has to fix come before steps that only take
// time. Within both groups, earlier steps come first, because the later steps wait for them.
func Find(d *v1alpha1.ModelDistribution) Finding {
	for _, check := range []func(*v1alpha1.ModelDistribution) *Finding{
		findDeletion, findUninstalled, findPause, findIdle, findStaleStatus, FindReady,
		findBuiltInWait, findFailedSource, findFailedRegistry, findUnsigned,
		findFailedCluster, findFailedNodes, findOtherFailure,
		findListing, findPacking, findSyncing, findDistributing, findPreloading,
	} {
		if f := check(d); f != nil {
			f.Needs |= needsOf(d, f)
			return *f
		}
	}
	return Finding{
		State: StateWaiting, Summary: fmt.Sprintf("Its phase is %s, but its status does not say what is missing.", PhaseOf(d)),
		Advice: "Read the controller's log.", Evidence: openSteps(d), Needs: problem.OwnPods,
	}
}

// needsOf returns the rights for the remedies in the messages that f quotes.
func needsOf(d *v1alpha1.ModelDistribution, f *Finding) (needs problem.Needs) {
	if f.State != StateHeld && f.State != StateWaiting {
		return 0
	}
	_, needs = conditions.ProblemOf(d)
	for _, e := range f.Evidence {
		c := meta.FindStatusCondition(d.Status.Conditions, e.Name)
		if e.Kind == "node" {
			needs |= conditions.Needs(e.State)
		} else if e.Kind == "condition" && c != nil && c.Status != metav1.ConditionTrue {
			needs |= conditions.Needs(c.Reason)
		}
	}
	return needs
}

// String returns the finding in one line, without its evidence.
func (f Finding) String() string { return words.OneLine(f.Summary + Prefixed(" ", f.Advice)) }
