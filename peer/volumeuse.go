package peer

import (
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// countPods sets how many Pods have mounted each model, and how many wait for it.
func (p *Peer) countPods(models []wire.ModelProgress) {
	type image struct{ model, reference string }
	mounted, waiting := map[image]int32{}, map[image]int32{}
	p.mu.Lock()
	for _, v := range p.volumes {
		if v.manifest == "" {
			waiting[image{v.Model, v.reference}]++
		} else {
			mounted[image{v.Model, v.reference}]++
		}
	}
	p.mu.Unlock()
	for i := range models {
		m := &models[i]
		m.Pods, m.WaitingPods = mounted[image{m.Name, m.Reference}], waiting[image{m.Name, m.Reference}]
	}
}

// longestWait returns for how long the oldest volume without files has waited, or 0 if there is none.
func (p *Peer) longestWait() (longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.volumes {
		if v.manifest == "" {
			longest = max(longest, time.Since(v.requested))
		}
	}
	return longest
}
