package nodereport

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file tells what keeps Pods from their models: refusals, stuck or slow downloads, and damaged
// files. It also finds faults in the setup of the node (checkup.go). Package peer puts the result
// into the node's reports.

// RefusalLasts is how long a refusal is reported. The kubelet repeats its call after at most two minutes.
const RefusalLasts = 3 * time.Minute

// Refusals remembers why volumes were refused. A refusal ends the volume's task, but the Pod goes on waiting.
type Refusals struct {
	mu       sync.Mutex
	byTarget map[string]refusal
}

type refusal struct {
	model, pod string
	cause      stuck.Cause
	at         time.Time
}

// Note records the answer to a call for a volume, and reports whether a report is due.
func (r *Refusals) Note(v csi.Volume, refused error, now time.Time) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.byTarget[v.Target]; !known && refused == nil {
		return false
	}
	if refused == nil {
		delete(r.byTarget, v.Target)
		return true
	}
	if r.byTarget == nil {
		r.byTarget = map[string]refusal{}
	}
	r.prune(now)
	r.byTarget[v.Target] = refusal{v.Model, v.Pod, stuck.CauseOf(refused, stuck.MountFailed), now}
	return true
}

// current returns the refusals of Pods that still wait, by target.
func (r *Refusals) current(now time.Time) map[string]refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.prune(now)
	all := map[string]refusal{}
	maps.Copy(all, r.byTarget)
	return all
}

// prune forgets the refusals of Pods that are gone. The kubelet does not tell the driver about them, but it removes
// their folders: a target is pods/UID/volumes/kubernetes.io~csi/NAME/mount.
func (r *Refusals) prune(now time.Time) {
	maps.DeleteFunc(r.byTarget, func(target string, one refusal) bool {
		_, err := os.Stat(filepath.Join(target, "../../../.."))
		return errors.Is(err, fs.ErrNotExist) || now.Sub(one.at) > RefusalLasts
	})
}

// maxPodProblems and maxNamedPods keep a report small. The tracker has similar limits.
const maxPodProblems, maxNamedPods = 16, 64

// Waiter is a volume without files, and the progress of its model.
type Waiter struct {
	csi.Volume
	Progress wire.ModelProgress
}

// Problems returns the Pods that wait in vain or have seen damaged files, as one problem for each model and reason.
func Problems(refused *Refusals, waiters []Waiter, damages []repair.Damage, now time.Time) []wire.Problem {
	waiting := refused.current(now)
	for _, w := range waiters {
		switch target, m := w.Target, w.Progress; {
		case m.Stuck != "":
			cause := stuck.Cause{Reason: m.Stuck, Message: m.Error, Needs: stuck.Needs(m.Stuck)}
			waiting[target] = refusal{model: w.Model, pod: w.Pod, cause: cause}
		case waiting[target].cause.Reason == stuck.ImageDamaged: // each attempt gets as far as the wrong bytes
		case m.Bytes > 0 && m.Bytes < m.Total: // the cause of its last refusal was corrected
			delete(waiting, target)
		}
	}
	var all []wire.Problem
	add := func(model string, cause stuck.Cause, pod string) {
		i := slices.IndexFunc(all, func(q wire.Problem) bool {
			// Inline volumes have different images, which other namespaces must not hear of.
			isSameModel := q.Model == model && (model != "" || namespaceOf(q.Pods) == namespaceOf(pod))
			return isSameModel && q.Reason == cause.Reason
		})
		if i < 0 {
			i, all = len(all), append(all, wire.Problem{
				Model: model, Reason: cause.Reason, Message: cause.Message, Needs: cause.Needs,
			})
		}
		names := slices.Compact(slices.Sorted(slices.Values(append(all[i].PodNames(), pod))))
		all[i].Pods = strings.Join(names[:min(len(names), maxNamedPods)], ",")
	}
	for _, target := range slices.Sorted(maps.Keys(waiting)) {
		add(waiting[target].model, waiting[target].cause, waiting[target].pod)
	}
	for i := range all {
		all[i].Message = waitersText(all[i].PodNames()) + " for " + cmp.Or(all[i].Model, "an inline volume") + ": " + all[i].Message
	}
	for _, d := range damages {
		for _, pod := range d.Pods {
			add(d.Model, causeOf(d), pod)
		}
	}
	return all[:min(len(all), maxPodProblems)]
}

// NotShown returns the problems of volumes with a selector. They name no model: it may be right for other Pods.
func NotShown(podsByCause map[string][]string) (all []wire.Problem) {
	for _, what := range slices.Sorted(maps.Keys(podsByCause)) {
		cause, pods := stuck.Because(stuck.NotShown, what), slices.Sorted(slices.Values(podsByCause[what]))
		all = append(all, wire.Problem{
			Reason: cause.Reason, Message: cause.Message, Needs: cause.Needs,
			Pods: strings.Join(pods[:min(len(pods), maxNamedPods)], ","),
		})
	}
	return all[:min(len(all), maxPodProblems)]
}

// Unsigned is a mounted volume that the signature policy does not accept.
type Unsigned struct {
	csi.Volume
	Why error
}

// RunsUnsigned returns one problem for each model or image of such volumes.
func RunsUnsigned(volumes []Unsigned) (all []wire.Problem) {
	slices.SortFunc(volumes, func(a, b Unsigned) int { return cmp.Or(cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Target, b.Target)) })
	first, pods := map[string]Unsigned{}, map[string][]string{}
	for _, v := range volumes {
		name := cmp.Or(v.Model, v.Image, "a model of a selector")
		if pods[name] == nil {
			first[name] = v
		}
		pods[name] = append(pods[name], v.Pod)
	}
	for _, name := range slices.Sorted(maps.Keys(pods)) {
		users := slices.Compact(pods[name])
		cause := stuck.Because(stuck.RunsUnsigned, name+" is mounted in "+words.Names(users)+
			", but the signature policy does not accept it: "+first[name].Why.Error())
		all = append(all, wire.Problem{
			Model: first[name].Model, Reason: cause.Reason, Message: cause.Message, Needs: cause.Needs,
			Pods: strings.Join(users[:min(len(users), maxNamedPods)], ","),
		})
	}
	return all[:min(len(all), maxPodProblems)]
}

// namespaceOf returns the namespace of the first Pod in a list of NAMESPACE/NAME.
func namespaceOf(pods string) string {
	namespace, _, _ := strings.Cut(pods, "/")
	return namespace
}

func waitersText(pods []string) string {
	if len(pods) == 1 {
		return "the Pod " + pods[0] + " waits"
	}
	return "the Pods " + words.Names(pods) + " wait"
}

// causeOf describes damage for the Pods that had the files.
func causeOf(d repair.Damage) stuck.Cause {
	state := "Shoal repairs it"
	if d.Repaired {
		state = "Shoal has repaired it"
	}
	return stuck.Because(stuck.FilesDamaged, cmp.Or(d.Model, "an inline volume")+" was damaged at "+d.At.UTC().Format("15:04:05 UTC")+
		" while "+words.Names(d.Pods)+" had it mounted: "+d.Cause+". "+state)
}
