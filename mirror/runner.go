package mirror

import (
	"context"
	"sync"
)

// runner runs functions that outlive the request that started them. They run while Mirror.Run runs. Before that, they
// are queued.
type runner struct {
	queued chan struct{} // capacity 1; signals that the queue is not empty

	mu      sync.Mutex
	queue   []func(context.Context)
	stopped bool
}

// start runs fn in a goroutine, with the context of Mirror.Run. It returns false if Run has ended.
func (r *runner) start(fn func(context.Context)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped {
		return false
	}
	r.queue = append(r.queue, fn)
	select {
	case r.queued <- struct{}{}:
	default:
	}
	return true
}

// run starts queued functions until ctx ends, and waits until all have returned.
func (r *runner) run(ctx context.Context) {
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

func (r *runner) takeQueue(stop bool) []func(context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = r.stopped || stop
	queue := r.queue
	r.queue = nil
	return queue
}

// sharedCalls are the running calls of shareCall.
type sharedCalls struct {
	mu    sync.Mutex
	byKey map[string]*sharedCall
}

type sharedCall struct {
	done  chan struct{}
	value any
	err   error
}

// shareCall calls fn and returns its result. Concurrent callers with the same key share one call. The call continues
// when a caller's ctx ends, so that the others still get its result. singleflight.Group would not wait for the call
// when Mirror.Run ends.
func (m *Mirror) shareCall(ctx context.Context, key string, fn func(context.Context) (any, error)) (any, error) {
	m.calls.mu.Lock()
	call := m.calls.byKey[key]
	if call == nil {
		call = &sharedCall{done: make(chan struct{})}
		started := m.runner.start(func(runCtx context.Context) {
			call.value, call.err = fn(runCtx)
			if runCtx.Err() != nil && call.err != nil {
				call.err = ErrStopped
			}
			m.calls.mu.Lock()
			delete(m.calls.byKey, key)
			m.calls.mu.Unlock()
			close(call.done)
		})
		if !started {
			m.calls.mu.Unlock()
			return nil, ErrStopped
		}
		if m.calls.byKey == nil {
			m.calls.byKey = map[string]*sharedCall{}
		}
		m.calls.byKey[key] = call
	}
	m.calls.mu.Unlock()
	select {
	case <-call.done:
		return call.value, call.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
