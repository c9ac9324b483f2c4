package server

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"sync"
)

// faultyStore stands before a store, and lets its requests and lists go wrong.
type faultyStore struct {
	next http.Handler

	mu sync.Mutex
	faults
	requests int // since the faults were set
}

// faults are those of one step of a history. The zero value has none.
type faults struct {
	// Request number failAt fails. With crashes, all later ones do, too.
	failAt  int
	crashes bool
	// status is that of a failure. With losesAnswer, request failAt still takes effect.
	status      int
	losesAnswer bool
	// hides chooses the keys that no list shows, unless it is 0.
	hides uint64
	// With these, every third list lacks random keys, or its end.
	omits, endsEarly bool
	seed             uint64
}

func (s *faultyStore) set(f faults) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults, s.requests = f, 0
}

func (s *faultyStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	s.requests++
	f, n := s.faults, s.requests
	s.mu.Unlock()
	hasCrashed := f.crashes && n > f.failAt
	if n != f.failAt && !hasCrashed {
		s.next.ServeHTTP(w, r)
		return
	}
	if n == f.failAt && f.losesAnswer {
		s.next.ServeHTTP(httptest.NewRecorder(), r)
	}
	w.WriteHeader(f.status)
}

// hiddenTogether match a repository, a tag and any key: stores lose whole folders, too.
var hiddenTogether = []*regexp.Regexp{
	regexp.MustCompile(`/repositories/[^_]+`),
	regexp.MustCompile(`/repositories/.+/tags/[^/]+`),
	regexp.MustCompile(`/(docker|reservations)/.+`),
}

// uploadID is random, and must not decide what a seed does.
var uploadID = regexp.MustCompile(`/_uploads/[^/]+`)

func (f faults) isHidden(key string) bool {
	key = uploadID.ReplaceAllString(key, "/_uploads")
	return f.hides != 0 && slices.ContainsFunc(hiddenTogether, func(folder *regexp.Regexp) bool {
		name := folder.FindString(key)
		return name != "" && sha256.Sum256(fmt.Append(nil, f.hides, name))[0] < 256/6
	})
}

// list is for s3store.Server.Lists.
func (s *faultyStore) list(keys []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys = slices.DeleteFunc(keys, s.isHidden)
	random := rand.New(rand.NewPCG(s.seed, uint64(s.requests)))
	if s.omits && random.IntN(3) == 0 {
		keys = slices.DeleteFunc(keys, func(string) bool { return random.IntN(2) == 0 })
	}
	if s.endsEarly && random.IntN(3) == 0 {
		keys = keys[:random.IntN(len(keys)+1)]
	}
	return keys
}
