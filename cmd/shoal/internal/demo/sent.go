package demo

import (
	"net/http"
	"path"
	"sync"
	"sync/atomic"
)

// sentBytes counts what leaves the registry, by the last part of the path: a blob's digest.
type sentBytes struct{ counters sync.Map }

func (s *sentBytes) reset() { s.counters.Clear() }

func (s *sentBytes) of(name string) *atomic.Int64 {
	counter, _ := s.counters.LoadOrStore(name, new(atomic.Int64))
	return counter.(*atomic.Int64)
}

// serve is a localregistry.Middleware.
func (s *sentBytes) serve(w http.ResponseWriter, r *http.Request, registry http.Handler) {
	if r.Method == http.MethodGet {
		w = countingWriter{w, s.of(path.Base(r.URL.Path))}
	}
	registry.ServeHTTP(w, r)
}

type countingWriter struct {
	http.ResponseWriter
	sent *atomic.Int64
}

// Write implements http.ResponseWriter.
func (w countingWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.sent.Add(int64(n))
	return n, err
}
