package mirror

import (
	"cmp"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/shoal-project/shoal/mirror/internal/access"
)

const (
	// idleReaders is how many other nodes may read blobs while the mirror counts as idle. Nodes that get a model first
	// pass it on, so a few at a time are enough.
	idleReaders = 3
	// readerLingers is how long a node counts as a reader after a request. Nodes ask once a second.
	readerLingers = time.Second
)

// readers knows which nodes read blobs. It decides whether a node may read what other nodes also have.
// The zero value is usable.
type readers struct {
	mu      sync.Mutex
	byNode  map[string]reader
	sweptAt time.Time
}

type reader struct {
	requests int
	last     time.Time
}

// readerName returns the name of the node that has sent a request, or its address without TLS.
func readerName(r *http.Request, who access.Caller) string {
	if who.Known {
		return who.String()
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	return cmp.Or(host, r.RemoteAddr)
}

// count records that a node has n more open requests, or fewer if n is negative.
func (r *readers) count(node string, n int, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.countLocked(node, n, now)
}

func (r *readers) countLocked(node string, n int, now time.Time) {
	if r.byNode == nil {
		r.byNode = map[string]reader{}
	}
	r.byNode[node] = reader{r.byNode[node].requests + n, now}
	if now.Sub(r.sweptAt) > readerLingers {
		r.sweep(now)
	}
}

func (r *readers) sweep(now time.Time) {
	maps.DeleteFunc(r.byNode, func(_ string, e reader) bool { return e.requests == 0 && now.Sub(e.last) > readerLingers })
	r.sweptAt = now
}

// admit reports whether the mirror is idle for a node whose Pod waits.
func (r *readers) admit(node string, now time.Time) bool {
	return r.admitBeside(idleReaders, node, now)
}

// admitPreload is admit for a preload. It leaves a place free, and preloads lose theirs when a Pod takes that one.
func (r *readers) admitPreload(node string, now time.Time) bool {
	return r.admitBeside(idleReaders-1, node, now)
}

// admitBeside admits a node if at most `limit` others read. The node then counts as a reader at once: a thousand nodes
// that ask together must not all be admitted.
func (r *readers) admitBeside(limit int, node string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweep(now)
	others := len(r.byNode)
	if _, reads := r.byNode[node]; reads {
		others--
	}
	if others > limit {
		return false
	}
	r.countLocked(node, 0, now)
	return true
}
