package swarm

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/tracker/wire"
)

// openLease is a lease that the node is fetching, or will fetch next.
type openLease struct {
	wire.Lease
	pieces []int

	// These are guarded by leaseQueue.mu.
	unfinished int   // requests
	err        error // of a request; nil means that the node has the pieces
}

// leaseRequest is a part of a lease.
type leaseRequest struct {
	lease *openLease
	run   ranges.Run
}

// leaseQueue fetches the leases of one kind in order, over several connections. The two kinds are separate, because a
// mirror that stalls must not keep the node from fetching what other zones have.
type leaseQueue struct {
	s     *Session
	way   ranges.Way
	ended chan<- *openLease // never full
	open  []*openLease      // only the coordinator uses it

	fetching sync.WaitGroup
	mu       sync.Mutex
	waiting  []leaseRequest
	streams  int // goroutines that fetch
	limit    int // of streams
}

// free returns how many more leases the node can begin.
func (q *leaseQueue) free() int { return MaxLeases - len(q.open) }

// pieces returns the pieces of all open leases.
func (q *leaseQueue) pieces() (all []int) {
	for _, l := range q.open {
		all = append(all, l.pieces...)
	}
	return all
}

// add divides a lease into requests, and fetches them after the earlier ones.
func (q *leaseQueue) add(ctx context.Context, l *openLease, w ranges.Window) {
	q.open = append(q.open, l)
	var runs []ranges.Run
	for _, i := range l.pieces {
		runs = ranges.Append(runs, i, w.Request)
	}
	q.mu.Lock()
	l.unfinished = len(runs)
	for _, run := range runs {
		q.waiting = append(q.waiting, leaseRequest{l, run})
	}
	q.mu.Unlock()
	q.setStreams(ctx, w.Streams)
}

// setStreams sets how many requests run at the same time. Surplus streams end with their requests.
func (q *leaseQueue) setStreams(ctx context.Context, limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limit = limit
	for range min(len(q.waiting), q.limit-q.streams) {
		q.streams++
		q.fetching.Go(func() { q.fetchWaiting(ctx) })
	}
}

func (q *leaseQueue) remove(l *openLease) {
	q.open = slices.DeleteFunc(q.open, func(other *openLease) bool { return other == l })
}

// fetchWaiting is one stream.
func (q *leaseQueue) fetchWaiting(ctx context.Context) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) > 0 && q.streams <= q.limit {
		r := q.waiting[0]
		q.waiting = q.waiting[1:]
		if r.lease.err == nil { // otherwise the node gives up the whole lease
			q.mu.Unlock()
			err := q.s.fetchLeased(ctx, r.lease.Lease, r.run)
			if _, fatal := errors.AsType[*RootError](err); fatal {
				q.s.fail(err)
			}
			q.mu.Lock()
			r.lease.err = cmp.Or(r.lease.err, err)
		}
		r.lease.unfinished--
		if r.lease.unfinished == 0 {
			q.ended <- r.lease
		}
	}
	q.streams--
}
