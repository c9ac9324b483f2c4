package swarm

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/ranges"
	"github.com/shoal-project/shoal/internal/retry"
)

// This file gets the fastest holders for a Pod that waits. Neighbours may be slow because they yield to their own Pods.
// So the node also fetches from the mirror what its zone already has, if the mirror is idle and that is faster. If the
// mirror lacks the blob, the node asks its neighbours not to yield: the registry must not send the blob again.

const (
	// askInterval is how often the mirror is asked whether it is idle, and how often neighbours are told to hurry.
	askInterval = time.Second
	// hurriedNeighbours is how many neighbours stop yielding for one layer.
	hurriedNeighbours = 3
)

// spareMirror is a mirror that has said that it is idle.
type spareMirror struct{ Registry }

// followAwaited sets s.spare until the node has all pieces.
func (s *Session) followAwaited(ctx context.Context) error {
	if s.cfg.Awaited == nil {
		return nil
	}
	for began := time.Now(); !s.verifier.isComplete(); {
		// At first, the answer of the tracker is only milliseconds away.
		pause := min(max(time.Since(began)/4, time.Millisecond), askInterval/2)
		if s.cfg.Awaited() && s.offers.zoneHasRest() {
			s.findFasterHolders(ctx)
			pause = askInterval
		} else {
			s.spare.Store(nil)
		}
		if err := retry.Sleep(ctx, pause); err != nil {
			return err
		}
	}
	return nil
}

func (s *Session) findFasterHolders(ctx context.Context) {
	var spare *spareMirror
	var has, idle bool
	if registries := s.cfg.Registries(); len(registries) > 0 {
		// Only the first mirror keeps this blob.
		if mirror, ok := registries[0].(SpareRegistry); ok {
			asking, cancel := context.WithTimeout(ctx, askInterval)
			defer cancel()
			if has, idle = mirror.Spare(asking); has && idle {
				spare = &spareMirror{mirror}
			}
		}
	}
	s.spare.Store(spare)
	signal(s.offers.changed)
	if !has {
		s.hurryNeighbours(ctx)
	}
}

func (s *Session) hurryNeighbours(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askInterval)
	defer cancel()
	var telling sync.WaitGroup
	for addr, piece := range s.offers.neededFrom(hurriedNeighbours) {
		telling.Go(func() {
			if err := (otherNode{session: s, addr: addr}).tellWaiting(ctx, piece); err != nil {
				s.log.Debug("a neighbour does not hear that a Pod waits", "peer", addr, "error", err)
			}
		})
	}
	telling.Wait()
}

// prefersMirror reports whether the node is faster if it also fetches from an idle mirror.
func (c *Client) prefersMirror(now time.Time) bool {
	mirror, nodes := c.budget.Totals()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trial.UseMirror(mirror, nodes, now)
}

// fetchSpare fetches a run from the mirror without a lease. A mirror that is late gives the run back to the neighbours.
func (s *Session) fetchSpare(ctx context.Context, from *spareMirror, run ranges.Run) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(SilentAfter, cancel)
	defer silent.Stop()
	_, err := s.readRun(limited, from, run, ranges.Mirror, func(n int64, _ time.Time) {
		s.fromRegistry.Add(n)
		silent.Reset(SilentAfter)
	})
	if err == nil || ctx.Err() != nil {
		return
	}
	s.spare.CompareAndSwap(from, nil)
	s.log.Debug("the mirror does not send what the neighbours also have", "error", err)
	if registry, ok := from.Registry.(CheckingRegistry); ok && errors.Is(err, errWrongPiece) {
		s.verifyCopyBriefly(ctx, registry)
	}
}
