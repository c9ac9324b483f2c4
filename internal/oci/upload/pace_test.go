package upload

import (
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// slowRegistry takes one upload at a time, and reads the first connections at 20 KiB/s.
type slowRegistry struct {
	slowConnections int
	forgets         bool // an upload whose request has broken

	mu        sync.Mutex
	has       []byte
	session   int
	committed bool
}

func (s *slowRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet || r.Method == http.MethodDelete {
		time.Sleep(time.Second) // a broken request ends first
	}
	var content []byte
	var err error
	for buf, n := make([]byte, 20<<10), 0; err == nil; content = append(content, buf[:n]...) {
		if n, err = r.Body.Read(buf); r.Method != http.MethodPost && faults.Connection(r) <= s.slowConnections {
			time.Sleep(time.Duration(n) * time.Second / time.Duration(len(buf)))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.Method == http.MethodPost:
		s.has, s.session = nil, s.session+1
	case !strings.HasSuffix(r.URL.Path, fmt.Sprint("/", s.session)):
		http.NotFound(w, r)
		return
	case err != io.EOF && s.forgets:
		s.session++
	}
	s.has = append(s.has, content...)
	s.committed = r.URL.Query().Get("digest") == digest.FromBytes(s.has).String()
	w.Header().Set("Location", fmt.Sprint("/v2/m/blobs/uploads/", s.session))
	w.Header().Set("Range", fmt.Sprint("0-", max(len(s.has)-1, 0)))
	w.WriteHeader(http.StatusAccepted)
}

// The replacement of a slow connection needs no try, and a slow link takes little longer than without replacements.
func TestSlowConnections(t *testing.T) {
	for name, tc := range map[string]struct {
		registry *slowRegistry
		size     int
		within   time.Duration
	}{
		"one request":              {&slowRegistry{slowConnections: 2}, 6 * mib, 45 * time.Second},
		"chunks":                   {&slowRegistry{slowConnections: 2}, 9 * mib, 45 * time.Second},
		"the registry forgets":     {&slowRegistry{slowConnections: 2, forgets: true}, 9 * mib, 45 * time.Second},
		"a link that needs 461 s":  {&slowRegistry{slowConnections: 99}, 9 * mib, 470 * time.Second},
		"the same, and it forgets": {&slowRegistry{slowConnections: 99, forgets: true}, 9 * mib, 510 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				repo, err := registry.Open("registry.invalid/m", registry.Config{
					PlainHTTP: true, Dial: faults.Serve(t, tc.registry).Dial, Retry: registry.Retry{Tries: 1},
					Credential: auth.StaticCredential("", auth.EmptyCredential), Liveness: new(registry.Liveness),
				})
				if err != nil {
					t.Fatal(err)
				}
				content := make([]byte, tc.size)
				rand.NewChaCha8([32]byte{}).Read(content)
				began := time.Now()
				_, err = New(repo, slog.New(slog.DiscardHandler)).Send(t.Context(), Bytes(content, digest.FromBytes(content)))
				if err != nil || !tc.registry.committed || time.Since(began) > tc.within {
					t.Errorf("committed: %t, after %v: %v", tc.registry.committed, time.Since(began), err)
				}
			})
		})
	}
}
