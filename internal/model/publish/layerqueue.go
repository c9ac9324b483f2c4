package publish

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// queueInterval is how often a waiting layer checks whether the open ones still have work for all connections.
const queueInterval = 10 * time.Millisecond

// layerQueue decides when the next layer of a Pull begins.
type layerQueue struct {
	fixed   int        // see PullConfig.Parallel
	streams func() int // returns how many connections make the Pull faster

	mu   sync.Mutex
	left map[int]int64 // the bytes that each open layer still has to read
}

// runAll calls pull for each layer, and stops at the first error. If the result is nil, no call was left out.
func (q *layerQueue) runAll(ctx context.Context, sizes []int64, pull func(ctx context.Context, i int) error) error {
	q.left = map[int]int64{}
	group, ctx := errgroup.WithContext(ctx)
	ended := make(chan struct{}, 1)
	for i, size := range sizes {
		for !q.hasRoom() && ctx.Err() == nil {
			concurrent.Sleep(ctx, queueInterval, ended)
		}
		if err := ctx.Err(); err != nil {
			group.Go(func() error { return err }) // an earlier error of a layer takes precedence
			break
		}
		q.noteLeft(i, size)
		group.Go(func() error {
			if err := pull(ctx, i); err != nil {
				return err // it keeps its place, so that no further layer begins
			}
			q.forget(i)
			concurrent.Wake(ended)
			return nil
		})
	}
	return group.Wait()
}

// noteLeft records how many bytes layer i still has to read.
func (q *layerQueue) noteLeft(i int, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.left[i] = bytes
}

func (q *layerQueue) forget(i int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.left, i)
}

// hasRoom reports whether a further layer may begin. Beyond the usual number, it may only if the open layers have
// less than a range left for each connection. So large layers are not spread over more files than necessary.
func (q *layerQueue) hasRoom() bool {
	streams := q.streams()
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.left) < parallelOr(q.fixed) {
		return true
	}
	if q.fixed > 0 || len(q.left) >= streams/leastRanges {
		return false
	}
	var left int64
	for _, bytes := range q.left {
		left += bytes
	}
	return left < int64(streams)*aheadBytes
}
