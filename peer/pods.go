package peer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file is what the node's reports say about Pods.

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
		if t := p.taskOf(v); v.manifest == "" && v.partOf == "" && t != nil {
			all[target] = waitingVolume{v.Volume, t}
		}
	}
	return all
}

// podWaits returns one Wait for each model of the cluster that Pods wait for, and one for each inline volume.
// The controller turns them into Events. The CSI driver could tell a Pod only with an error, and each error makes
// the kubelet pause longer.
func (p *Peer) podWaits() []wire.Wait {
	var all []wire.Wait
	waiting := p.waitingVolumes()
	for _, target := range slices.Sorted(maps.Keys(waiting)) {
		w := p.waitOf(waiting[target])
		known := slices.ContainsFunc(all, func(other wire.Wait) bool { return w.Model != "" && other.Model == w.Model })
		if w.Message != "" && !known {
			all = append(all, w)
		}
	}
	return all[:min(len(all), wire.MaxWaits)]
}

// waitOf returns what the Pods of a volume should be told. The message is "" if there is nothing to tell.
func (p *Peer) waitOf(w waitingVolume) wire.Wait {
	out, name := wire.Wait{Model: w.Model}, cmp.Or(w.Model, w.Image)
	if w.Inline() {
		out.Pod = w.Pod
	}
	progress, arrived := w.task.progressForPods(), w.task.availableAt() != ""
	p.mu.Lock()
	defer p.mu.Unlock()
	switch v := p.volumes[w.Target]; {
	case v == nil || v.manifest != "":
	case !arrived:
		v.notice = v.notice.Next(name, progress, p.now())
		out.Message = v.notice.Message
	case v.waiting == 0 && v.notice.Message != "":
		out.Arrived = true
		out.Message = name + " is on this node. The kubelet mounts it at its next try, within two minutes"
	}
	return out
}

// NoteAnswer implements csi.Node.
func (p *Peer) NoteAnswer(v csi.Volume, refused error) {
	if p.refusals.Note(v, refused, p.now()) {
		p.reportSoon()
	}
}

// podProblems returns the Pods that wait in vain, lack selected models, run unsigned ones, or have seen damaged files.
func (p *Peer) podProblems() []wire.Problem {
	var waiters []nodereport.Waiter
	for _, w := range p.waitingVolumes() {
		progress, _ := w.task.progress()
		waiters = append(waiters, nodereport.Waiter{Volume: w.Volume, Progress: progress})
	}
	lacking := map[string][]string{}
	p.mu.Lock()
	for _, v := range p.volumes {
		if s := v.selector; s != nil && s.problem != "" {
			what := fmt.Sprintf("the volume with the selector %.100q lacks models: %s", s.Selection.Selector, s.problem)
			lacking[what] = append(lacking[what], s.Pod)
		}
	}
	p.mu.Unlock()
	return slices.Concat(nodereport.Problems(&p.refusals, waiters, p.checker.RecentDamages(), p.now()),
		nodereport.NotShown(lacking), nodereport.RunsUnsigned(p.unsignedMounts()))
}

// maxReportedParts saves the tracker's memory.
const maxReportedParts = 64

// limitSelected leaves out further models that only selectors want. Those that are there count as unused images.
func (p *Peer) limitSelected(models []wire.ModelProgress) []wire.ModelProgress {
	selected, needed, count := map[string]bool{}, map[string]bool{}, 0
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.desired {
		needed[m.Name] = true
	}
	for _, v := range p.volumes {
		if v.partOf == "" {
			needed[v.Model] = true
		} else {
			selected[v.Model] = true
		}
	}
	return slices.DeleteFunc(models, func(m wire.ModelProgress) bool {
		if !selected[m.Name] || needed[m.Name] {
			return false
		}
		count++
		return count > maxReportedParts
	})
}

// countPods sets how many Pods have mounted each model, and how many wait for it.
func (p *Peer) countPods(models []wire.ModelProgress) {
	type image struct{ model, reference string }
	mounted, waiting := map[image]int32{}, map[image]int32{}
	p.mu.Lock()
	for _, v := range p.volumes {
		if v.manifest != "" {
			mounted[image{v.Model, v.reference}]++
		} else if v.partOf == "" {
			waiting[image{v.Model, v.reference}]++
		}
	}
	p.mu.Unlock()
	for i := range models {
		m := &models[i]
		m.Pods, m.WaitingPods = mounted[image{m.Name, m.Reference}], waiting[image{m.Name, m.Reference}]
	}
}

// loadUses reads when Pods of earlier runs have used the models.
func (p *Peer) loadUses() {
	var err error
	if p.uses, err = state.LoadUses(p.saved); err != nil {
		p.log.Warn("cannot read when Pods have last used the models", "error", err)
	}
}

// updateUses notes which models Pods have mounted now, and returns wire.Progress.Uses.
func (p *Peer) updateUses() []wire.Use {
	type mount struct{ model, pod string }
	pods, seen := map[string]int32{}, map[mount]bool{} // a Pod may have several volumes of one model
	p.mu.Lock()
	for _, v := range p.volumes {
		if m := (mount{v.Model, cmp.Or(v.Pod, v.mountedAt())}); v.Model != "" && v.manifest != "" && !seen[m] {
			seen[m] = true
			pods[v.Model]++
		}
	}
	p.mu.Unlock()
	uses, err := p.uses.Update(pods, p.now())
	if err != nil {
		p.log.Warn("cannot save for a restart when Pods have used the models", "error", err)
	}
	return uses
}

// mounts returns wire.Progress.Mounts.
func (p *Peer) mounts() (all []wire.Mount) {
	p.mu.Lock()
	for _, v := range p.volumes {
		if v.Model != "" && v.partOf == "" {
			all = append(all, wire.Mount{Image: wire.EarlierName(v.Model, v.reference), Pod: v.Pod})
		}
	}
	p.mu.Unlock()
	slices.SortFunc(all, func(a, b wire.Mount) int { return cmp.Or(cmp.Compare(a.Image, b.Image), cmp.Compare(a.Pod, b.Pod)) })
	all = slices.Compact(all)
	return all[:min(len(all), wire.MaxMounts)]
}

// longestWait returns for how long the oldest volume without files has waited, or 0 if there is none.
func (p *Peer) longestWait() (longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.volumes {
		if v.manifest == "" && v.partOf == "" {
			longest = max(longest, time.Since(v.requested))
		}
	}
	return longest
}
