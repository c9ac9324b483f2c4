package remote

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

func TestPause(t *testing.T) {
	r := Options{Retry: retry.Policy{Tries: 3, Base: time.Second, Max: time.Minute}}
	for value, want := range map[string]time.Duration{"7": 7 * time.Second, "3600": time.Minute, "0": 0} {
		if got := r.pause(0, value); got != want {
			t.Errorf("Retry-After %s: %v, want %v", value, got, want)
		}
	}
	if got := r.pause(0, ""); got < time.Second/2 || got > time.Second {
		t.Errorf("a pause of %v", got)
	}
}
