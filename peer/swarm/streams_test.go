package swarm

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// heldRegistry tells of each request, and never answers.
type heldRegistry struct{ asked chan struct{} }

func (r heldRegistry) Range(ctx context.Context, _, _ int64) (io.ReadCloser, error) {
	r.asked <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

// The tuner measures a try after 150 ms, so further connections cannot wait for the next lease.
func TestOpenLeaseGetsMoreStreams(t *testing.T) {
	const pieces = 6
	s := newSwarm(t, pieces<<19)
	held := heldRegistry{make(chan struct{}, pieces)}
	s.first, s.board.noLeases = []Registry{held}, true
	n := s.start(none)
	defer s.close()
	q := leaseQueue{s: n.session, way: ranges.Mirror, ended: make(chan *openLease, 1)}
	defer q.fetching.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	q.add(ctx, &openLease{pieces: []int{0, 1, 2, 3, 4, 5}}, ranges.Window{Request: 1, Streams: 2})
	q.setStreams(ctx, pieces)
	for range pieces {
		wait.Receive(t, "a request", held.asked)
	}
}

// A slow node must not take itself for alone while its connections to the others are still being made.
func TestStreamsWaitForCompany(t *testing.T) {
	s := &Session{budget: &ranges.Budget{}, offers: newOffers(1), torrent: Torrent{Size: minTunedSize}}
	now := time.Now()
	s.budget.Received(ranges.Mirror, 5<<20, now) // 20 MiB/s
	if got := s.streams(now); got != 0 {
		t.Errorf("%d streams before the layer's first byte", got)
	}
	s.tuned.Store(8)
	if got := s.streams(now); got != 8 {
		t.Errorf("%d streams for the only node, want 8", got)
	}
	s.torrent.Size--
	if got := s.streams(now); got != 0 {
		t.Errorf("%d streams for a small layer", got)
	}
	s.torrent.Size++
	s.nearDownloading.Store(1)
	if got := s.streams(now); got != 0 {
		t.Errorf("%d streams although the tracker names a node that downloads", got)
	}
}
