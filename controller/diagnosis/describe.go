package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/words"
)

// Description is what Status and Explain say about a ModelDistribution, for the web page, metrics and shoal doctor.
type Description struct {
	Phase v1alpha1.Phase
	// Version is spec.modelVersion. The model of an annotation keeps that when it is refreshed, so it has its revision.
	Version string
	// State is one of States. Summary and Advice are the sentences of Explain.
	State, Summary, Advice string
	// Steps are the way of the model: source, image, registries, clusters and nodes.
	Steps []Step
}

// States returns the values of Description.State.
func States() []string {
	return []string{string(StateReady), string(StateWaiting), string(StateHeld), string(StatePaused), string(StateDeleting), string(StateIdle)}
}

// Step is one station on the way of a model.
type Step struct {
	Name  string
	State StepState
	Lines []string
}

// StepState says how far a Step is.
type StepState string

// The values of StepState.
const (
	StepDone    StepState = "done"
	StepWaiting StepState = "waiting" // it takes time, or waits for an earlier step
	StepBlocked StepState = "blocked" // a person has to correct something
	StepUnused  StepState = "unused"  // nothing has reached it, and nothing has to
	StepUnknown StepState = "unknown"
)

// Describe returns the description of d.
func Describe(d *v1alpha1.ModelDistribution) Description {
	f := Find(d)
	version := string(d.Spec.ModelVersion)
	if modeluse.IsGenerated(d) {
		version = fmt.Sprintf("%.12s", strings.TrimPrefix(d.Status.Revision, "sha256:"))
	}
	return Description{
		Phase: PhaseOf(d), Version: version,
		State: string(f.State), Summary: words.OneLine(f.Summary), Advice: words.OneLine(f.Advice),
		Steps: []Step{sourceStep(d, f), imageStep(d, f), registriesStep(d), clustersStep(d), nodesStep(d)},
	}
}

// NeedsHelp reports whether a person has to correct something. Pods may be able to use the model all the same.
func (d Description) NeedsHelp() bool {
	if d.State == string(StatePaused) || d.State == string(StateDeleting) {
		return false
	}
	return d.State == string(StateHeld) || slices.ContainsFunc(d.Steps, func(s Step) bool { return s.State == StepBlocked })
}

// newStep returns a step with the state of a condition. The message of a condition that is not true becomes its last line.
func newStep(d *v1alpha1.ModelDistribution, name, condition string, lines ...string) Step {
	step := Step{Name: name, State: StepWaiting, Lines: lines}
	switch c := meta.FindStatusCondition(d.Status.Conditions, condition); {
	case c == nil:
	case c.Status == metav1.ConditionTrue:
		step.State = StepDone
	case c.Message != "":
		step.Lines = append(step.Lines, c.Message)
	}
	return step
}

// IsHeldAt reports whether f needs a person, and was found in this condition.
func (f Finding) IsHeldAt(condition string) bool {
	return f.State == StateHeld && len(f.Evidence) > 0 && f.Evidence[0].Name == condition
}

func sourceStep(d *v1alpha1.ModelDistribution, f Finding) Step {
	step := newStep(d, "Source", v1alpha1.ConditionSourceResolved, SourceText(&d.Spec.ModelSource))
	if f.IsHeldAt(v1alpha1.ConditionSourceResolved) {
		step.State = StepBlocked
	}
	return step
}

func imageStep(d *v1alpha1.ModelDistribution, f Finding) Step {
	step := newStep(d, "Image", v1alpha1.ConditionPackaged)
	switch progress := PackingText(d); {
	case f.IsHeldAt(v1alpha1.ConditionPackaged):
		step.State = StepBlocked
	case d.Status.Digest != "":
		step.Lines = append(step.Lines, words.Digest(d.Status.Digest)+", "+words.Bytes(d.Status.Bytes))
		if c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSigned); c != nil {
			step.Lines = append(step.Lines, c.Message)
		}
		if f.IsHeldAt(v1alpha1.ConditionSigned) {
			step.State = StepBlocked
		} else if findUnsigned(d) != nil {
			step.State = StepWaiting
		}
	case progress != "":
		step.Lines = []string{progress}
	}
	return step
}

func registriesStep(d *v1alpha1.ModelDistribution) Step {
	step := Step{Name: "Registries", State: newStep(d, "", v1alpha1.ConditionSynced).State}
	for _, r := range d.Status.Registries {
		step.Lines = append(step.Lines, r.Reference+": "+string(r.State)+Prefixed(": ", r.Message))
	}
	if findFailedRegistry(d) != nil {
		step.State = StepBlocked
	}
	return step
}

func clustersStep(d *v1alpha1.ModelDistribution) Step {
	step := Step{Name: "Clusters", State: newStep(d, "", v1alpha1.ConditionDistributed).State}
	for _, c := range d.Status.Clusters {
		step.Lines = append(step.Lines, c.Name+": "+ReadyText(c, "ready", "not ready")+Prefixed(": ", c.Message))
		if !c.Ready {
			step.State = StepWaiting
		}
	}
	problem := problemWhileReady(d, v1alpha1.ConditionHealthy)
	if problem != nil {
		step.Lines = append(step.Lines, problem.Message)
	}
	if problem != nil || findFailedCluster(d) != nil {
		step.State = StepBlocked
	}
	return step
}

func nodesStep(d *v1alpha1.ModelDistribution) Step {
	step := newStep(d, "Nodes", v1alpha1.ConditionPreloaded)
	if failures := firstFailures(d); len(failures) > 0 {
		step.Lines = failures // the condition only counts them
	}
	if have, wanted := countPreloaded(d); wanted > 0 {
		count := words.NodesHave(have, wanted) + " it " + tierText(d)
		step.Lines = slices.Insert(step.Lines, 0, count+Prefixed(", and ", ImagesText(d)))
	} else if step.State == StepDone {
		step.Lines = []string{"no node has to preload it"}
	}
	isReady := meta.IsStatusConditionTrue(d.Status.Conditions, v1alpha1.ConditionReady)
	if findFailedNodes(d) != nil || isReady && problemWhileReady(d, v1alpha1.ConditionPreloaded) != nil {
		step.State = StepBlocked
	}
	return step
}

// firstFailures returns the errors of up to three nodes.
func firstFailures(d *v1alpha1.ModelDistribution) (lines []string) {
	for _, c := range d.Status.Clusters {
		for _, f := range c.Nodes.Failures {
			lines = append(lines, f.Node+Prefixed(": ", f.Message))
		}
	}
	return lines[:min(len(lines), 3)]
}

// problemWhileReady returns the condition of this kind among problemsWhileReady, or nil.
func problemWhileReady(d *v1alpha1.ModelDistribution, kind string) *metav1.Condition {
	return meta.FindStatusCondition(problemsWhileReady(d), kind)
}
