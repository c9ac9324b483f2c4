package registry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// Liveness remembers which hosts accept connections but do not answer, as a frozen process does. For a while, requests
// to such a host fail at once, instead of each waiting for a timeout. Repositories that share a Liveness share what it
// knows. The zero value is ready to use.
type Liveness struct {
	mu    sync.Mutex
	hosts map[string]*host // hosts with running requests, and silent hosts
}

const (
	// silentAfter is how long a request has to wait without an answer before its host counts as silent. Requests that
	// are canceled earlier prove nothing.
	silentAfter = 8 * time.Second
	// silentFor is how long requests to a silent host fail. After that, one request probes the host, while the others
	// still fail.
	silentFor = 10 * time.Second
	// pingAfter is how long a mirror may send nothing before it gets a ping. A mirror may wait for its upstream for
	// minutes, so silence alone proves nothing.
	pingAfter = 3 * time.Second
	// pingTimeout is how long a mirror may take to answer a ping. It needs neither its disk nor its upstream for that.
	pingTimeout = 5 * time.Second
	// pingFor is how long a frozen mirror gets pings after its last request. Meanwhile no request
	// has to probe it, which would delay each layer.
	pingFor = 5 * time.Minute
	// maxHosts is the maximum number of silent hosts that are remembered. A hostile registry can redirect to any
	// number of them.
	maxHosts = 1024
)

// host is one host:port. Its fields are guarded by Liveness.mu.
type host struct {
	name      string
	lastByte  atomic.Int64 // when the host last sent something, or when the first running request began; UnixNano
	silentAt  time.Time    // when the host was last found silent; zero while it answers
	askedAt   time.Time    // when the last request came
	calls     map[*call]bool
	isWatched bool // watch is running, or a timer will start it
}

// call is a running request, until the end of its answer's body. All methods work on a nil call, and do nothing.
type call struct {
	live   *Liveness
	host   *host
	begun  time.Time
	cancel context.CancelCauseFunc
	pings  bool // the host gets pings while it sends nothing
	slow   bool // the answer may take long although the host works
}

// provesSilence reports whether the call has waited long enough to prove that its host answers nobody.
func (c *call) provesSilence(now time.Time) bool {
	return !c.pings && now.Sub(c.begun) >= silentAfter && c.host.lastByte.Load() <= c.begun.UnixNano()
}

// silentError says that a request failed, or was not sent, because its host answers nobody.
type silentError struct{ host string }

// Error implements error.
func (e *silentError) Error() string {
	return fmt.Sprintf("%s accepts connections, but does not answer; it is asked again in a few seconds", e.host)
}

// Timeout implements net.Error.
func (e *silentError) Timeout() bool { return true }

// Temporary implements net.Error.
func (e *silentError) Temporary() bool { return true }

// start records a new request to a host. The error is a *silentError if the host does not answer.
//
// slow says that the answer may take long although the host works. ping may be nil. Otherwise it is called while the
// host sends nothing. If the ping times out, too, all requests to the host are canceled with a *silentError.
func (l *Liveness) start(name string, slow bool, cancel context.CancelCauseFunc, ping func(context.Context) error) (*call, error) {
	if l == nil {
		return nil, nil //nolint:nilnil // a nil call does nothing
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	h := l.hosts[name]
	if h == nil {
		h = &host{name: name, calls: map[*call]bool{}}
		l.add(h, now)
	}
	h.askedAt = now
	if h.silentAt.IsZero() && h.isSilent(now) {
		h.silentAt = now
	}
	if !h.silentAt.IsZero() {
		if now.Sub(h.silentAt) < silentFor {
			return nil, &silentError{name}
		}
		h.silentAt = now // this request tries the host again, and others still fail
	}
	if len(h.calls) == 0 {
		h.lastByte.Store(now.UnixNano())
	}
	c := &call{live: l, host: h, begun: now, cancel: cancel, pings: ping != nil, slow: slow}
	h.calls[c] = true
	if c.pings && !h.isWatched {
		h.isWatched = true
		time.AfterFunc(pingAfter, func() { l.watch(h, ping) })
	}
	return c, nil
}

// isSilent reports whether a running request proves that the host answers nobody.
func (h *host) isSilent(now time.Time) bool {
	for c := range h.calls {
		if !c.slow && c.provesSilence(now) {
			return true
		}
	}
	return false
}

// add adds a host, and removes others if there are too many.
func (l *Liveness) add(h *host, now time.Time) {
	if l.hosts == nil {
		l.hosts = map[string]*host{}
	}
	if len(l.hosts) >= maxHosts {
		for name, old := range l.hosts {
			if len(old.calls) == 0 && (now.Sub(old.silentAt) >= silentFor || len(l.hosts) >= maxHosts) {
				delete(l.hosts, name)
			}
		}
	}
	l.hosts[h.name] = h
}

// watch sends a ping to a host that sends nothing. It calls itself again while needsPings.
func (l *Liveness) watch(h *host, ping func(context.Context) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wait, frozen := pingAfter-h.silence(), false
	if h.needsPings() && wait <= 0 {
		l.mu.Unlock()
		ctx, cancel := context.WithTimeout(context.Background(), pingTimeout)
		err := ping(ctx)
		cancel()
		l.mu.Lock()
		h.silentAt, wait = time.Time{}, pingAfter
		frozen = timedOut(err) && h.silence() >= pingTimeout
	}
	if frozen {
		h.silentAt = time.Now()
		for c := range h.calls {
			c.cancel(&silentError{h.name})
		}
	}
	h.isWatched = h.needsPings()
	if h.isWatched {
		time.AfterFunc(wait, func() { l.watch(h, ping) })
		return
	}
	l.removeUnused(h)
}

func (h *host) needsPings() bool {
	return len(h.calls) > 0 || !h.silentAt.IsZero() && time.Since(h.askedAt) < pingFor
}

// removeUnused removes a host that answers and has no running requests.
func (l *Liveness) removeUnused(h *host) {
	if len(h.calls) == 0 && h.silentAt.IsZero() && !h.isWatched && l.hosts[h.name] == h {
		delete(l.hosts, h.name)
	}
}

// silence returns how long the host has sent nothing.
func (h *host) silence() time.Duration { return time.Since(time.Unix(0, h.lastByte.Load())) }

// noteBytes records that the host has sent something.
func (c *call) noteBytes() {
	if c != nil {
		c.host.lastByte.Store(time.Now().UnixNano())
	}
}

// noteAnswer records that the host has begun to answer.
func (c *call) noteAnswer() {
	if c == nil {
		return
	}
	c.noteBytes()
	c.live.mu.Lock()
	defer c.live.mu.Unlock()
	c.host.silentAt = time.Time{}
}

// end records the end of the request. err says why there was no answer; it is nil if there was one.
func (c *call) end(err error) {
	if c == nil {
		return
	}
	c.live.mu.Lock()
	defer c.live.mu.Unlock()
	h := c.host
	if !h.calls[c] {
		return
	}
	delete(h.calls, c)
	if timedOut(err) && !errors.Is(err, pace.ErrSlow) && c.provesSilence(time.Now()) {
		h.silentAt = time.Now()
	}
	c.live.removeUnused(h)
}

// timedOut reports whether err is a timeout.
func timedOut(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}
