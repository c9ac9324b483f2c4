package timeline

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// event is an Event of either API: the kubelet writes core/v1, while the scheduler and Shoal write events.k8s.io.
type event struct {
	reason, message string
	container       string // "" for the whole Pod
	warning         bool
	first, last     time.Time
}

// events are sorted by their last occurrence.
type events []event

// eventsOf leaves out the Events of other objects, such as an earlier Pod with the same name.
func eventsOf(pod *corev1.Pod, all []corev1.Event) (own events) {
	for _, e := range all {
		if e.InvolvedObject.UID != pod.UID {
			continue
		}
		first := earliest(e.FirstTimestamp.Time, e.EventTime.Time)
		last := latest(first, e.LastTimestamp.Time)
		if e.Series != nil {
			last = latest(last, e.Series.LastObservedTime.Time)
		}
		_, container, _ := strings.Cut(strings.TrimSuffix(e.InvolvedObject.FieldPath, "}"), "{")
		own = append(own, event{
			reason: e.Reason, message: e.Message, container: container,
			warning: e.Type == corev1.EventTypeWarning, first: first.Truncate(time.Second), last: last,
		})
	}
	slices.SortStableFunc(own, func(a, b event) int { return a.last.Compare(b.last) })
	return own
}

func (all events) where(keep func(event) bool) events {
	return slices.DeleteFunc(slices.Clone(all), func(e event) bool { return !keep(e) })
}

func (all events) with(reasons ...string) events {
	return all.where(func(e event) bool { return slices.Contains(reasons, e.reason) })
}

func (all events) of(container string) events {
	return all.where(func(e event) bool { return e.container == container })
}

// naming returns the Events that name an image. The kubelet adds the default tag in some messages.
func (all events) naming(image string) events {
	return all.where(func(e event) bool {
		return slices.ContainsFunc(strings.Fields(e.message), func(word string) bool {
			word = strings.Trim(word, `":,.`)
			return word == image || word == image+":latest"
		})
	})
}

func (all events) firstTime() (t time.Time) {
	for _, e := range all {
		t = earliest(t, e.first)
	}
	return t
}

func (all events) lastMessage() string {
	if len(all) == 0 {
		return ""
	}
	return all[len(all)-1].message
}

// adviceIfHeld returns the advice for an open step whose last Event is a warning of Shoal, or "". What would shorten such
// a step does not end it. The kubelet also warns during every download, so its Events do not count.
func (all events) adviceIfHeld() string {
	own := all.where(func(e event) bool { return !strings.HasPrefix(e.reason, "Failed") })
	if len(own) == 0 || !own[len(own)-1].warning {
		return ""
	}
	return "That message is a warning, so waiting may not help."
}

// earliest ignores zero times, which stand for unknown ones.
func earliest(times ...time.Time) (first time.Time) {
	for _, t := range times {
		if !t.IsZero() && (first.IsZero() || t.Before(first)) {
			first = t
		}
	}
	return first
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
