package store

import (
	"runtime"
	"testing"
)

// Go derives GOMAXPROCS from the container's CPU limit.
func TestHashersFollowCPULimit(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for limit, want := range map[int]int{1: 1, 2: 1, 6: 3} {
		runtime.GOMAXPROCS(limit)
		s, err := Open(t.Context(), Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil || cap(s.hashers) != want {
			t.Errorf("%d hashers for %d CPUs, want %d: %v", cap(s.hashers), limit, want, err)
		}
	}
}
