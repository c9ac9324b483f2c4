package peer

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file says how far the models of waiting Pods are. The controller turns that into Events. The CSI driver could
// say it only with an error, and each error makes the kubelet pause longer.

// firstNotice is how long a Pod waits before it is told why. noticeEvery is the interval after that.
const firstNotice, noticeEvery = 10 * time.Second, 2 * time.Minute

// notice is what the Pods of a volume were last told. Its message is "" during the first seconds.
type notice struct {
	message  string
	progress csi.Progress
	at       time.Time
}

// next returns the notice that applies now.
func (n notice) next(name string, progress csi.Progress, now time.Time) notice {
	switch age := now.Sub(n.at); {
	case n.at.IsZero():
		return notice{"", progress, now}
	case age >= noticeEvery || age >= firstNotice && n.message == "":
		return notice{progress.WithRate(n.progress, age).String(name), progress, now}
	}
	return n
}

// podWaits returns one Wait for each model of the cluster that Pods wait for, and one for each inline volume.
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
		v.notice = v.notice.next(name, progress, p.now())
		out.Message = v.notice.message
	case v.waiting == 0 && v.notice.message != "":
		out.Arrived = true
		out.Message = name + " is on this node. The kubelet mounts it at its next try, within two minutes"
	}
	return out
}
