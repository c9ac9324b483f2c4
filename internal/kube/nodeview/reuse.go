package nodeview

import (
	"context"
	"sync"
	"time"
)

// Reused shares the result of a slow read among its callers, so that ten viewers cost as much as one.
type Reused[T any] struct {
	// Read returns the value, and for how long it may be reused. Its context ends after Timeout.
	Read    func(context.Context) (value T, keep time.Duration)
	Timeout time.Duration

	mu    sync.Mutex
	value T
	until time.Time
}

// Get returns the last value, or reads a new one. Callers must not modify it. The end of ctx does not end a read, because
// other callers may wait for it.
func (r *Reused[T]) Get(ctx context.Context) T {
	r.mu.Lock()
	defer r.mu.Unlock()
	// The wall clock counts, because the monotonic one stands still while a laptop sleeps.
	if now := time.Now(); now.Before(r.until) && now.Round(0).Before(r.until.Round(0)) {
		return r.value
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.Timeout)
	defer cancel()
	value, keep := r.Read(ctx)
	r.value, r.until = value, time.Now().Add(keep)
	return value
}
