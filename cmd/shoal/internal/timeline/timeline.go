// Package timeline divides the start of a Pod into steps, for shoal explain. It uses only the Pod
// and its Events, and sends no request. A time that they do not record stays unknown.
package timeline

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Timeline is the start of a Pod.
type Timeline struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	State     state     `json:"state"`
	Summary   string    `json:"says"`
	Created   time.Time `json:"created"`
	Steps     []step    `json:"steps"`
	Notes     []string  `json:"notes,omitempty"`
	Longest   *step     `json:"longest,omitempty"`
	Advice    string    `json:"do,omitempty"`
	// Needs are the rights for Advice. They are 0 for the message of an Event, which says who must act.
	Needs problem.Needs `json:"-"`
}

type state string

const (
	starting state = "Starting"
	ready    state = "Ready"
	notReady state = "NotReady" // it has been ready before
	ended    state = "Ended"
)

type kind string

const (
	scheduling    kind = "scheduling"
	model         kind = "model"
	volumes       kind = "volumes" // of a Pod without a model
	setup         kind = "setup"   // volumes and the first image, if nothing tells them apart
	prefetch      kind = "prefetch"
	image         kind = "image"
	cache         kind = "cache"
	initContainer kind = "init"
	server        kind = "server"
	gates         kind = "gates"
)

type step struct {
	Kind    kind      `json:"step"`
	Name    string    `json:"name,omitempty"` // of an image or a container
	Start   time.Time `json:"start,omitzero"`
	End     time.Time `json:"end,omitzero"`
	Seconds *int64    `json:"seconds,omitempty"` // nil if unknown
	Open    bool      `json:"open,omitempty"`
	AtMost  bool      `json:"atMost,omitempty"`
	Message string    `json:"message,omitempty"`
	advice  string    // replaces that of the kind
}

// eventLifetime is the default of the API server's --event-ttl.
const eventLifetime = time.Hour

const clockNote = "Some times are out of order: the clocks of the control plane, the node and this machine may differ."

type builder struct {
	Timeline
	pod       *corev1.Pod
	events    events
	now       time.Time
	complete  bool // no Event seems to have expired
	restarted bool
}

// New returns the timeline of a Pod. listErr says why its Events could not be read, or is nil.
func New(pod *corev1.Pod, all []corev1.Event, listErr error, now time.Time) Timeline {
	b := builder{
		Timeline: Timeline{Namespace: pod.Namespace, Name: pod.Name, Created: pod.CreationTimestamp.UTC()},
		pod:      pod, events: eventsOf(pod, all), now: now.Truncate(time.Second),
	}
	containers := containersOf(pod)
	b.setState(containers)
	b.complete = len(b.events.with("Scheduled")) > 0 || listErr == nil && now.Sub(b.Created) < eventLifetime
	if listErr != nil {
		b.note(fmt.Sprintf("Pulls and causes are missing, because the Events cannot be read: %v", listErr))
	} else if !b.complete {
		b.note("Pulls and causes may be missing, because Events expire, by default after an hour.")
	}
	for _, c := range containers {
		if n := c.status.RestartCount; n > 0 {
			b.restarted = true
			b.note(fmt.Sprintf("The container %s has run %d times. Only its last run is measured.", c.Name, n+1))
		}
	}
	b.addScheduling()
	if pod.Spec.NodeName != "" && len(containers) > 0 {
		b.addNodeSteps(containers)
	}
	for _, e := range b.events.with("ImageNotPrefetched", "CacheSkipped", "ModelNotMounted") {
		if !slices.ContainsFunc(b.Steps, func(s step) bool { return s.Message == e.message }) {
			b.note(e.reason + ": " + e.message)
		}
	}
	if i := slices.IndexFunc(b.Steps, func(s step) bool { return s.Open && s.Message != "" && s.Kind != setup }); i >= 0 {
		b.Advice = fmt.Sprintf("The step %s continues. If its message names a problem, correct that first. %s", b.Steps[i].Kind, b.Advice)
	}
	if advice, needs := b.adviseOnModels(); advice != "" {
		b.Advice, b.Needs = advice, needs
	}
	b.note("Kubernetes records whole seconds, so each step can be off by one.")
	return b.Timeline
}

// adviseOnModels returns what to do if the Pod lacks the models of its annotation, or "".
func (b *builder) adviseOnModels() (string, problem.Needs) {
	if modeluse.Missed(b.pod) {
		b.Summary += " It lacks the models of its annotation: it missed admission, or byName.namespaces lacks its namespace."
		if refusal := b.events.with("ModelRefused").lastMessage(); refusal != "" {
			return refusal, 0
		}
		return modeluse.MissedAdvice, problem.Helm
	}
	// With several models, a later Event can be about another one.
	models, _ := modeluse.OfPod(b.pod.Annotations) // Missed has checked it
	states := b.events.with("ModelOverLimit", "ModelPreparing", "ModelFailed")
	isLatest := len(states) > 0 && states[len(states)-1].reason == "ModelOverLimit"
	if b.pod.Spec.NodeName == "" && (isLatest || len(models) > 1) {
		return states.with("ModelOverLimit").lastMessage(), 0
	}
	return "", 0
}

func (b *builder) setState(containers []container) {
	var firstRun time.Time
	for _, c := range containers[len(b.pod.Spec.InitContainers):] {
		firstRun = earliest(firstRun, b.firstStart(c))
	}
	age := func(t time.Time) string { return max(0, t.Sub(b.Created)).String() }
	switch c, status := kube.PodCondition(b.pod, corev1.PodReady), b.pod.Status; {
	case status.Phase == corev1.PodSucceeded || status.Phase == corev1.PodFailed:
		b.State, b.Summary = ended, fmt.Sprintf("The Pod has ended as %s.", status.Phase)
		b.note(status.Message)
	case c.Status == corev1.ConditionTrue:
		b.State, b.Summary = ready, "The Pod last became ready "+age(c.LastTransitionTime.Time)+" after its creation."
	case b.pod.DeletionTimestamp != nil:
		b.State, b.Summary = ended, "The Pod is being deleted."
	case !firstRun.IsZero() && c.LastTransitionTime.After(firstRun):
		b.State, b.Summary = notReady, "The Pod stopped being ready "+age(c.LastTransitionTime.Time)+" after its creation."
	default:
		b.State, b.Summary = starting, "The Pod has been starting for "+age(b.now)+"."
	}
}

// add measures a step. The caller sets Open if a missing end means that the step continues.
func (b *builder) add(s step) {
	s.Start, s.End = s.Start.UTC(), s.End.UTC()
	s.Open = s.Open && s.End.IsZero() && b.State == starting
	end := s.End
	if s.Open {
		end = b.now
	}
	switch {
	case s.Start.IsZero() || end.IsZero():
	case s.Start.Sub(end) > time.Second:
		b.note(clockNote)
	default:
		s.Seconds = new(max(0, end.Unix()-s.Start.Unix()))
		if *s.Seconds > 0 && (b.Longest == nil || *s.Seconds > *b.Longest.Seconds) {
			b.Longest, b.Advice, b.Needs = &s, s.remedy(), s.needs()
		}
	}
	b.Steps = append(b.Steps, s)
}

func (b *builder) note(text string) {
	if text != "" && !slices.Contains(b.Notes, text) {
		b.Notes = append(b.Notes, text)
	}
}

// trueSince returns the zero time unless a condition is true.
func (b *builder) trueSince(name corev1.PodConditionType) time.Time {
	if c := kube.PodCondition(b.pod, name); c.Status == corev1.ConditionTrue {
		return c.LastTransitionTime.Time
	}
	return time.Time{}
}
