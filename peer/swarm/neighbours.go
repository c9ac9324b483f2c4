package swarm

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// planInterval is how often the plan is made without an event, because rates change and requests
// get overdue. A crowded node makes it every crowdPlanInterval. While only the library fetches,
// idlePlanInterval is enough: each timer wakes a thread, and on a slow link that is a noticeable
// part of the node's work.
const (
	planInterval      = 50 * time.Millisecond
	crowdPlanInterval = 100 * time.Millisecond
	idlePlanInterval  = time.Second
)

// fetchOffered requests pieces as soon as peers offer them, until the node has all pieces.
//
// Neighbours with news connections (links.go) send ranges. From the others, the library fetches the pieces. A fast node
// requests ranges from them, too, because all bytes of the library pass one lock and one goroutine for each peer. So does a
// crowded node (crowd.go), and one that needs more connections (streams.go). A neighbour whose range fails is left to the
// library, which bans liars and reports stuck pieces.
func (s *Session) fetchOffered(ctx context.Context) error {
	if s.verifier.isComplete() {
		return nil
	}
	s.client.countLayers(1)
	defer s.client.countLayers(-1)
	s.pauses.Watch()
	defer s.pauses.Stop()
	var fetching sync.WaitGroup
	defer fetching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tick := time.NewTimer(planInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.Done():
			// Ranges that have just brought the last pieces end by themselves, and keep their connections.
			defer time.AfterFunc(planInterval, cancel).Stop()
			fetching.Wait()
			return nil
		case <-s.offers.changed:
		case <-tick.C:
		}
		now, spare := time.Now(), s.spare.Load()
		w := s.currentWays(spare, now)
		p := s.offers.nextPlan(w, now)
		switch {
		case w.crowded && spare == nil:
			tick.Reset(crowdPlanInterval)
		case w.fast || p.hasRanges || spare != nil:
			tick.Reset(planInterval)
		default:
			tick.Reset(idlePlanInterval)
		}
		for _, c := range p.claims {
			fetching.Go(func() { s.fetchClaim(ctx, c, spare) })
		}
		for _, run := range slices.Concat(p.cancel, p.withdraw) {
			s.bt.CancelPieces(run.First, run.End())
		}
		for _, run := range append(p.want, s.offers.confirmWithdrawn(p.withdraw)...) {
			s.bt.DownloadPieces(run.First, run.End())
		}
	}
}

func (s *Session) currentWays(spare *spareMirror, now time.Time) ways {
	w := ways{
		pieceLength: s.pieceLength,
		fast:        s.budget.IsFast(now),
		slow:        s.budget.IsSlow(),
		neighbours:  s.budget.Neighbours(s.pieceLength, now),
		crowd:       s.budget.Crowd(s.pieceLength, now),
		crowded:     s.isCrowded(now),
		streams:     s.streams(now),
		insist:      now.Sub(s.lastProgress()) > SilentAfter,
		patient:     !s.mayBlame(now),
		sendsRanges: func(addr string) bool { return !s.neighbourFailures.isAvoided(addr, now) },
	}
	if spare != nil && s.client.prefersMirror(spare.trial, now) {
		w.mirror, w.importing = s.leaseWindow(ranges.Mirror, now), s.importing.Load()
		w.preload = spare.trial.Preload
	}
	return w
}

func (s *Session) fetchClaim(ctx context.Context, c *claim, spare *spareMirror) {
	defer s.offers.endClaim(c)
	if c.addr == "" {
		s.fetchSpare(ctx, spare, c.run)
		return
	}
	host := hostOf(c.addr)
	from := s.neighbour(c.addr, c.crowded)
	from.busy = c.busy
	_, err := s.readFromNode(ctx, from, c.run, ranges.Neighbours, func(n int64, now time.Time) {
		s.byRanges.Add(n)
		s.transfer.received.Add(n)
		c.from.rate.add(n, now)
		if n > 0 {
			s.noteBlock(host, now)
		}
	})
	if errors.Is(err, errBusy) {
		_ = retry.Sleep(ctx, s.offers.noteBusy(c, time.Now())) // the claim ends either way
		return
	}
	if err == nil {
		s.offers.noteClaimTime(time.Since(c.began))
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, errOverwritten) {
		s.neighbourFailures.add(c.addr, errors.Is(err, errWrongPiece), time.Now())
		s.log.Info("a neighbour does not send a range: only BitTorrent is used with it", "peer", c.addr, "error", err)
	}
}

// waitForPeers applies Config.Download.
func (c *Client) waitForPeers(ctx context.Context, n int) error {
	if c.download == nil {
		return nil
	}
	return c.download.WaitN(ctx, n)
}
