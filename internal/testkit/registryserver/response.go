package registryserver

import (
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// Fault is the failure of one request. The zero value is no failure.
type Fault = faults.Fault

// counters count the bytes of bodies.
type counters struct {
	mu       sync.Mutex
	blobs    map[digest.Digest]*atomic.Int64
	other    atomic.Int64
	received atomic.Int64
}

// of returns the counter for the answer to r.
func (c *counters) of(r *http.Request) *atomic.Int64 {
	_, tail, ok := strings.Cut(r.URL.Path, "/blobs/")
	d := digest.Digest(tail)
	if !ok || d.Validate() != nil || r.Method != http.MethodGet {
		return &c.other
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.blobs == nil {
		c.blobs = map[digest.Digest]*atomic.Int64{}
	}
	if c.blobs[d] == nil {
		c.blobs[d] = new(atomic.Int64)
	}
	return c.blobs[d]
}

// Sent returns how many bytes of a blob were sent, in all requests.
func (s *Server) Sent(d digest.Digest) int64 { return s.SentBlobs()[d] }

// SentBlobs returns how many bytes were sent of each requested blob.
func (s *Server) SentBlobs() map[digest.Digest]int64 {
	s.counters.mu.Lock()
	defer s.counters.mu.Unlock()
	sent := make(map[digest.Digest]int64, len(s.counters.blobs))
	for d, n := range s.counters.blobs {
		sent[d] = n.Load()
	}
	return sent
}

// Uncounted runs push, and takes back what was counted for blobs meanwhile. A packer reads the metadata of a model from
// the registry, and tests of downloads should not count that.
func (s *Server) Uncounted(push func()) {
	before := s.SentBlobs()
	push()
	s.counters.mu.Lock()
	defer s.counters.mu.Unlock()
	for d, n := range s.counters.blobs {
		if sent, ok := before[d]; ok {
			n.Store(sent)
		} else {
			delete(s.counters.blobs, d)
		}
	}
}

// SentTotal returns the bytes of the bodies of all answers: blobs, manifests and errors.
func (s *Server) SentTotal() int64 {
	sum := s.counters.other.Load()
	for n := range maps.Values(s.SentBlobs()) {
		sum += n
	}
	return sum
}

// Received returns the bytes of the bodies of all requests, which are pushed blobs and manifests.
func (s *Server) Received() int64 { return s.counters.received.Load() }

// Requests returns the number of requests, including refused ones.
func (s *Server) Requests() int64 { return s.requests.Load() }

type countedBody struct {
	io.ReadCloser
	n *atomic.Int64
}

// Read implements io.Reader.
func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.n.Add(int64(n))
	return n, err
}
