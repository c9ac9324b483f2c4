package swarm

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// This file keeps slow holders from setting the pace. Nodes may be slow because they yield to their own Pods. So a node
// also fetches from the mirror what other nodes have, if the mirror is idle and that is faster (ranges.Trial).
// If the mirror lacks the blob, the registry must not send it again. A node whose Pod waits then asks its neighbours not
// to yield, and a preload keeps their pace.

const (
	// askInterval is how often the mirror is asked whether it is idle, and how often neighbours are told to hurry.
	askInterval = time.Second
	// hurriedNeighbours is how many neighbours stop yielding for one layer.
	hurriedNeighbours = 3
	// A preload first depends on other nodes for scarcePatience before it asks the mirror. If all missing pieces are
	// common, no single holder sets the pace, and it waits for commonPatience. That also limits its pause after a refusal.
	scarcePatience, commonPatience = time.Second, 30 * time.Second
	// minSpareBytes is how much of a blob a preload must lack to try the mirror. A try costs at least 1 MiB.
	minSpareBytes = 8 << 20
)

// spareMirror is a mirror that has said that it is idle.
type spareMirror struct {
	Registry
	trial *ranges.Trial // of the Client, for waiting Pods or for preloads
}

// followSpare sets s.spare until the node has all pieces.
func (s *Session) followSpare(ctx context.Context) error {
	began := time.Now()
	dependsSince, refusals, askAt := began, 0, began
	for !s.verifier.isComplete() {
		// At first, the answer of the tracker is only milliseconds away.
		pause := min(max(time.Since(began)/4, time.Millisecond), askInterval/2)
		now, zoneHasRest := time.Now(), s.offers.zoneHasRest()
		switch {
		case zoneHasRest && s.cfg.Awaited != nil && s.cfg.Awaited():
			has := s.askMirror(ctx, &s.client.podTrial)
			if !has {
				s.hurryNeighbours(ctx)
			}
			pause = askInterval
		case !zoneHasRest && !s.importing.Load(): // the mirror is needed for leases
			s.spare.Store(nil)
			dependsSince = now
		case now.Before(askAt) || !s.preloadWantsMirror(now.Sub(dependsSince), now):
			s.spare.Store(nil)
		default:
			s.askMirror(ctx, &s.client.preloadTrial)
			if s.spare.Load() == nil {
				askAt = now.Add(retry.Policy{Base: askInterval, Max: commonPatience}.Pause(refusals))
				refusals++
			} else {
				refusals, pause = 0, askInterval
			}
		}
		if err := retry.Sleep(ctx, pause); err != nil {
			return err
		}
	}
	return nil
}

// preloadWantsMirror reports whether a preload that has depended on other nodes for some time should ask the mirror.
func (s *Session) preloadWantsMirror(depended time.Duration, now time.Time) bool {
	isUsing, isDue := s.client.preloadNeedsMirror(now)
	if isUsing || !isDue {
		return isUsing
	}
	isLate := depended >= commonPatience || depended >= scarcePatience && s.offers.lacksScarcePiece()
	return isLate && s.mayBlame(now) && int64(s.Missing())*s.pieceLength >= minSpareBytes
}

// preloadNeedsMirror is ranges.Trial.Needs for preloads. No try is due if the node's own limit
// allows no gain.
func (c *Client) preloadNeedsMirror(now time.Time) (isUsing, isDue bool) {
	isLimited := c.download != nil && float64(c.download.Limit()) < 2*float64(c.Rate())
	c.mu.Lock()
	defer c.mu.Unlock()
	isUsing, isDue = c.preloadTrial.Needs(now)
	return isUsing, isDue && !isLimited
}

// askMirror sets s.spare, and reports whether the mirror has the blob.
func (s *Session) askMirror(ctx context.Context, trial *ranges.Trial) (has bool) {
	var spare *spareMirror
	var idle bool
	if registries := s.cfg.Registries(); len(registries) > 0 {
		// Only the first mirror keeps this blob.
		if mirror, ok := registries[0].(SpareRegistry); ok {
			asking, cancel := context.WithTimeout(ctx, askInterval)
			defer cancel()
			has, idle = mirror.Spare(asking, trial.Preload)
			if has && idle {
				spare = &spareMirror{mirror, trial}
			}
		}
	}
	s.spare.Store(spare)
	concurrent.Wake(s.offers.changed)
	return has
}

func (s *Session) hurryNeighbours(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askInterval)
	defer cancel()
	var telling sync.WaitGroup
	for addr, piece := range s.offers.neededFrom(hurriedNeighbours) {
		telling.Go(func() {
			if err := s.neighbour(addr, false).tellWaiting(ctx, piece); err != nil {
				s.log.Debug("a neighbour does not hear that a Pod waits", "peer", addr, "error", err)
			}
		})
	}
	telling.Wait()
}

// prefersMirror reports whether the node is faster if it also fetches from an idle mirror.
func (c *Client) prefersMirror(trial *ranges.Trial, now time.Time) bool {
	mirror, nodes := c.budget.Totals()
	c.mu.Lock()
	defer c.mu.Unlock()
	return trial.UseMirror(mirror, nodes, now)
}

// fetchSpare fetches a run from the mirror without a lease. A mirror that is late gives the run back to the neighbours.
func (s *Session) fetchSpare(ctx context.Context, from *spareMirror, run ranges.Run) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(SilentAfter, cancel)
	defer silent.Stop()
	_, err := s.readRun(limited, from, run, ranges.Mirror, func(n int64, _ time.Time) {
		s.fromRegistry.Add(n)
		s.fromSpare.Add(n)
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
