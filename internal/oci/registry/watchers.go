package registry

import (
	"context"
	"net/http"
	"sync"

	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// watchers follow one request. Its context takes them through oras-go and its redirects to the
// transports of this package. Each field may be nil.
type watchers struct {
	transfer  *pace.Transfer
	throttled func()
}

type watchersKey struct{}

// addTo returns the context for the request.
func (w watchers) addTo(ctx context.Context) context.Context {
	return context.WithValue(ctx, watchersKey{}, w)
}

func watchersOf(req *http.Request) watchers {
	w, _ := req.Context().Value(watchersKey{}).(watchers)
	return w
}

// throttles are the functions of OnThrottle.
type throttles struct {
	mu  sync.Mutex
	all map[*func()]bool
}

// OnThrottle calls slowDown whenever the registry refuses any request of r as one too many, until
// stop is called. slowDown must not block.
func (r *Repository) OnThrottle(slowDown func()) (stop func()) {
	t := r.throttles
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all[&slowDown] = true
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.all, &slowDown)
	}
}

// noteThrottled reports that the registry has refused req as one too many.
func (r *Repository) noteThrottled(req *http.Request) {
	if throttled := watchersOf(req).throttled; throttled != nil {
		throttled()
	}
	r.throttles.mu.Lock()
	defer r.throttles.mu.Unlock()
	for slowDown := range r.throttles.all {
		(*slowDown)()
	}
}
