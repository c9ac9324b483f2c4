package peer

import (
	"context"
	"maps"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/layers"
)

// priorityInterval is how often a task that waits for more important ones checks again.
const priorityInterval = 200 * time.Millisecond

// turns is what the node has found out about its link, and with which leaders.
type turns struct {
	leaders map[*task]bool
	link    layers.LinkTrial
}

// awaitPriority waits while t is held.
func (p *Peer) awaitPriority(ctx context.Context, t *task) error {
	for logged := false; p.isHeld(t); logged = true {
		if !logged {
			t.log.Info("the model waits for one with a higher priority")
		}
		if !retry.SleepAbout(ctx, priorityInterval) {
			return ctx.Err()
		}
	}
	return nil
}

// isHeld reports whether t has to leave the link to models with a higher priority. So a model that a Pod waits for comes
// before one that is preloaded. A model that makes no progress, or leaves room on the link, holds no others.
func (p *Peer) isHeld(t *task) bool {
	p.mu.Lock()
	priority := t.model.Priority
	p.mu.Unlock()
	return p.holdsPriority(priority)
}

// holdsPriority is isHeld for all downloads with a priority.
func (p *Peer) holdsPriority(priority int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	leaders := p.leadersAbove(priority)
	if len(leaders) == 0 {
		return false
	}
	if !maps.Equal(leaders, p.turns.leaders) {
		p.turns = turns{leaders: leaders}
	}
	var received int64
	for leader := range leaders {
		moved := leader.layers.Traffic()
		received += moved.FromRegistry + moved.FromPeers
	}
	return !p.turns.link.HasRoom(received, p.now())
}

// leadersAbove returns the tasks with the highest priority among those that are fetching, if that is above `priority`.
// p.mu is held.
func (p *Peer) leadersAbove(priority int) map[*task]bool {
	leaders, highest := map[*task]bool{}, priority
	for _, t := range p.tasks {
		if t.model.Priority <= priority || t.model.Priority < highest || !t.isFetching() {
			continue
		}
		if t.model.Priority > highest {
			highest = t.model.Priority
			clear(leaders)
		}
		leaders[t] = true
	}
	return leaders
}
