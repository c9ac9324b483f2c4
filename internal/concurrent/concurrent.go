// Package concurrent has the ways in which all components start, wake and wait for goroutines.
// Every wait ends with its context, and no goroutine is left behind.
package concurrent

import (
	"context"
	"iter"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Times calls do for 0 to count-1, with at most limit calls at once. It stops at the first error.
// If the result is nil, no call was left out.
func Times(ctx context.Context, count, limit int, do func(context.Context, int) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for i := range count {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return do(ctx, i)
		})
	}
	return group.Wait()
}

// Each is Times for the items of a list.
func Each[T any](ctx context.Context, all []T, limit int, do func(context.Context, T) error) error {
	return Times(ctx, len(all), limit, func(ctx context.Context, i int) error {
		return do(ctx, all[i])
	})
}

// Start calls run in a goroutine. stop ends its context, and waits for it.
func Start(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() { run(ctx) })
	return func() {
		cancel()
		group.Wait()
	}
}

// Wake signals a channel with a capacity of one. It never waits: a signal that has not been
// received yet has the same effect.
func Wake(wakeup chan<- struct{}) {
	select {
	case wakeup <- struct{}{}:
	default:
	}
}

// Sleep returns after a pause, or earlier after a signal. It reports whether ctx is still alive.
func Sleep(ctx context.Context, pause time.Duration, wakeup <-chan struct{}) bool {
	select {
	case <-time.After(pause):
	case <-wakeup:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Ticks yields the time after each interval and after each signal, until ctx ends. wakeup may be nil.
func Ticks(ctx context.Context, every time.Duration, wakeup <-chan struct{}) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			case <-wakeup:
			}
			if !yield(time.Now()) {
				return
			}
		}
	}
}

// Locks has a lock for each key. The zero value is ready.
type Locks[K comparable] struct {
	held sync.Map // of channels that unlock closes
}

// Lock waits until nobody else holds the key. The error is that of ctx.
func (l *Locks[K]) Lock(ctx context.Context, key K) (unlock func(), err error) {
	mine := make(chan struct{})
	for {
		other, taken := l.held.LoadOrStore(key, mine)
		if !taken {
			return func() {
				l.held.Delete(key)
				close(mine)
			}, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
