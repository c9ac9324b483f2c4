package background

import (
	"context"
	"errors"
	"sync"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// This file runs work that outlives the request that started it, such as the transfer of a blob.
// All parts of the mirror share one Runner. When its Run returns, no such work runs any more.

// ErrStopped means that the mirror is shutting down.
var ErrStopped = errors.New("the mirror shuts down; ask again or ask another one")

// Runner runs functions that outlive the request that started them. They run while Run runs. Before that, they
// are queued.
type Runner struct {
	queued chan struct{} // capacity 1; signals that the queue is not empty

	mu      sync.Mutex
	queue   []func(context.Context)
	stopped bool

	callsMu sync.Mutex
	calls   map[string]*sharedCall // see share
}

// NewRunner returns a runner that queues functions until run is called.
func NewRunner() *Runner {
	return &Runner{queued: make(chan struct{}, 1), calls: map[string]*sharedCall{}}
}

// Start runs fn in a goroutine, with the context of Run. It returns false if Run has ended.
func (r *Runner) Start(fn func(context.Context)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped {
		return false
	}
	r.queue = append(r.queue, fn)
	concurrent.Wake(r.queued)
	return true
}

// Run starts queued functions until ctx ends, and waits until all have returned.
func (r *Runner) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	for {
		ended := false
		select {
		case <-ctx.Done():
			ended = true
		case <-r.queued:
		}
		for _, fn := range r.takeQueue(ended) {
			group.Go(func() { fn(ctx) })
		}
		if ended {
			return
		}
	}
}

func (r *Runner) takeQueue(stop bool) []func(context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = r.stopped || stop
	queue := r.queue
	r.queue = nil
	return queue
}

type sharedCall struct {
	done  chan struct{}
	value any
	err   error
}

// Share calls fn and returns its result. Concurrent callers with the same key share one call. The call continues
// when a caller's ctx ends, so that the others still get its result. singleflight.Group would not wait for the call
// when Run ends.
func (r *Runner) Share(ctx context.Context, key string, fn func(context.Context) (any, error)) (any, error) {
	r.callsMu.Lock()
	call := r.calls[key]
	if call == nil {
		call = &sharedCall{done: make(chan struct{})}
		started := r.Start(func(runCtx context.Context) {
			call.value, call.err = fn(runCtx)
			if runCtx.Err() != nil && call.err != nil {
				call.err = ErrStopped
			}
			r.callsMu.Lock()
			delete(r.calls, key)
			r.callsMu.Unlock()
			close(call.done)
		})
		if !started {
			r.callsMu.Unlock()
			return nil, ErrStopped
		}
		r.calls[key] = call
	}
	r.callsMu.Unlock()
	select {
	case <-call.done:
		return call.value, call.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
