package peer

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

	"github.com/shoal-project/shoal/internal/stuck"
	"github.com/shoal-project/shoal/internal/terminal/table"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/access"
	"github.com/shoal-project/shoal/peer/internal/advice"
	"github.com/shoal-project/shoal/peer/internal/repair"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file finds out what keeps models from the node and its Pods. The node's report carries it to the tracker.

// slowestDisk is the lowest rate, in bytes per second, at which a sound disk hashes, syncs or unpacks a model.
const slowestDisk = 10 << 20

// stall is what a task remembers to find out whether it is stuck.
type stall struct {
	watch stuck.Watch
	last  wire.ModelProgress
}

// markIfStuck sets m.Stuck and m.Error if the task makes no progress. err is its current error. awaitsNetwork is false
// while the node works on its own disk.
func (t *task) markIfStuck(m *wire.ModelProgress, err error, awaitsNetwork bool) {
	p := t.peer
	sample := stuck.Sample{Verified: m.Bytes, Received: m.RegistryBytes + m.PeerBytes}
	switch {
	case errors.Is(err, access.ErrClaimed): // the mirror is reading the layer
		sample.Excused = true
	case err != nil:
		sample.Cause = stuck.CauseOf(advice.WithReason(err), stuck.Other)
	case m.Error != "": // containerd does not take the image volume
		sample.Cause = stuck.Because(stuck.Other, m.Error)
	case m.State != StateReady:
		sample.Excused = p.cfg.Throttled != nil && p.cfg.Throttled() != "" || p.isHeld(t)
	}
	if !awaitsNetwork || len(p.cfg.Adopt) > 0 {
		sample.Patience = stuck.AfterSilence + time.Duration(m.Total/slowestDisk)*time.Second
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &t.stall
	if m.State == StateReady {
		*s = stall{}
		return
	}
	if t.claim.LacksRoom() || m.Digest != s.last.Digest || errors.Is(err, advice.ErrDamaged) && m.Bytes < s.last.Bytes {
		s.watch.Forget()
	}
	if cause := s.watch.Observe(sample, p.now()); cause.Reason != "" {
		m.Stuck, m.Error = cause.Reason, cause.Message
	}
	s.last = *m
}

// refusalLasts is how long a refusal is reported. The kubelet repeats its call after at most two minutes.
const refusalLasts = 3 * time.Minute

// refusals remembers why volumes were refused. A refusal ends the volume's task, but the Pod goes on waiting.
type refusals struct {
	mu       sync.Mutex
	byTarget map[string]refusal
}

type refusal struct {
	model, pod string
	cause      stuck.Cause
	at         time.Time
}

// NoteAnswer implements csi.AnswerRecorder.
func (p *Peer) NoteAnswer(v csi.Volume, refused error) {
	r := &p.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.byTarget[v.Target]; !known && refused == nil {
		return
	}
	defer p.reportSoon()
	if refused == nil {
		delete(r.byTarget, v.Target)
		return
	}
	if r.byTarget == nil {
		r.byTarget = map[string]refusal{}
	}
	r.prune(p.now())
	r.byTarget[v.Target] = refusal{v.Model, v.Pod, stuck.CauseOf(refused, stuck.MountFailed), p.now()}
}

// current returns the refusals of Pods that still wait, by target.
func (r *refusals) current(now time.Time) map[string]refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.prune(now)
	all := map[string]refusal{}
	maps.Copy(all, r.byTarget)
	return all
}

// prune forgets the refusals of Pods that are gone. The kubelet does not tell the driver about them, but it removes
// their folders: a target is pods/UID/volumes/kubernetes.io~csi/NAME/mount.
func (r *refusals) prune(now time.Time) {
	maps.DeleteFunc(r.byTarget, func(target string, one refusal) bool {
		_, err := os.Stat(filepath.Join(target, "../../../.."))
		return errors.Is(err, fs.ErrNotExist) || now.Sub(one.at) > refusalLasts
	})
}

// maxPodProblems and maxNamedPods keep a report small. The tracker has similar limits.
const maxPodProblems, maxNamedPods = 16, 64

// podProblems returns the Pods that wait in vain or have seen damaged files, as one problem for each model and reason.
func (p *Peer) podProblems() []wire.Problem {
	waiting := p.refusals.current(p.now())
	for target, w := range p.waitingVolumes() {
		switch now, _ := w.task.progress(); {
		case now.Stuck != "":
			waiting[target] = refusal{model: w.Model, pod: w.Pod, cause: stuck.Cause{Reason: now.Stuck, Message: now.Error}}
		case waiting[target].cause.Reason == stuck.ImageDamaged: // each attempt gets as far as the wrong bytes
		case now.Bytes > 0 && now.Bytes < now.Total: // the cause of its last refusal was corrected
			delete(waiting, target)
		}
	}
	var all []wire.Problem
	add := func(model string, cause stuck.Cause, pods ...string) {
		i := slices.IndexFunc(all, func(q wire.Problem) bool { return q.Model == model && q.Reason == cause.Reason })
		if i < 0 {
			i, all = len(all), append(all, wire.Problem{Model: model, Reason: cause.Reason, Message: cause.Message})
		}
		names := slices.Compact(slices.Sorted(slices.Values(append(all[i].PodNames(), pods...))))
		all[i].Pods = strings.Join(names[:min(len(names), maxNamedPods)], ",")
	}
	for _, target := range slices.Sorted(maps.Keys(waiting)) {
		add(waiting[target].model, waiting[target].cause, waiting[target].pod)
	}
	for i := range all {
		all[i].Message = waitersText(all[i].PodNames()) + " for " + cmp.Or(all[i].Model, "an inline volume") + ": " + all[i].Message
	}
	for _, d := range p.checker.RecentDamages() {
		if len(d.Pods) > 0 {
			add(d.Model, causeOf(d), d.Pods...)
		}
	}
	return all[:min(len(all), maxPodProblems)]
}

// waitingVolume is a volume without files, and the task that fetches them.
type waitingVolume struct {
	csi.Volume
	task *task
}

func (p *Peer) waitingVolumes() map[string]waitingVolume {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[string]waitingVolume{}
	for target, v := range p.volumes {
		if t := p.taskOf(v); v.manifest == "" && t != nil {
			all[target] = waitingVolume{v.Volume, t}
		}
	}
	return all
}

func waitersText(pods []string) string {
	if len(pods) == 1 {
		return "the Pod " + pods[0] + " waits"
	}
	return "the Pods " + table.Names(pods) + " wait"
}

// causeOf describes damage for the Pods that had the files.
func causeOf(d repair.Damage) stuck.Cause {
	state := "Shoal repairs it"
	if d.Repaired {
		state = "Shoal has repaired it"
	}
	return stuck.Because(stuck.FilesDamaged, cmp.Or(d.Model, "an inline volume")+" was damaged at "+d.At.UTC().Format("15:04:05 UTC")+
		" while "+table.Names(d.Pods)+" had it mounted: "+d.Cause+". "+state)
}
