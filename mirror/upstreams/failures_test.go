package upstreams

import (
	"strconv"
	"testing"
	"time"

	"github.com/shoal-project/shoal/mirror/internal/background"
)

func TestPauseAfter(t *testing.T) {
	for name, tc := range map[string]struct {
		err      error
		count    int
		min, max time.Duration
	}{
		"not of upstream":  {background.ErrStopped, 0, 0, 0},
		"no error":         {nil, 0, 0, 0},
		"not found":        {&UpstreamError{Status: 404}, 9, 2 * time.Second, 3 * time.Second},
		"refused":          {&UpstreamError{Status: 403}, 9, 5 * time.Second, 8 * time.Second},
		"down":             {&UpstreamError{}, 0, time.Second, 2 * time.Second},
		"down again":       {&UpstreamError{Status: 503}, 3, 8 * time.Second, 12 * time.Second},
		"down for long":    {&UpstreamError{Status: 503}, 99, time.Minute, 90 * time.Second},
		"limited":          {&UpstreamError{Status: 429, RetryAfter: 20 * time.Second}, 0, 20 * time.Second, 30 * time.Second},
		"limited for long": {&UpstreamError{Status: 429, RetryAfter: 24 * time.Hour}, 0, 5 * time.Minute, 8 * time.Minute},
	} {
		got, ok := pauseAfter(tc.err, tc.count)
		if got < tc.min || got > tc.max || ok != (tc.max > 0) {
			t.Errorf("%s: %v %v", name, got, ok)
		}
	}
}

// TestFailures: a failure is remembered for a short time, its count for longer, and there is a limit.
func TestFailures(t *testing.T) {
	var f Failures
	key := ObjectKey{Repo: Repository{Upstream: "a", Name: "b"}, What: "c"}
	now := time.Now()
	f.Add(key, &UpstreamError{Status: 503}, now)
	if f.Recent(key, now) == nil {
		t.Error("the failure is not remembered")
	}
	if err := f.Recent(key, now.Add(2*time.Second)); err != nil {
		t.Errorf("the failure is remembered for too long: %v", err)
	}
	if n := f.count(key, now.Add(2*time.Second)); n != 1 {
		t.Errorf("count %d", n)
	}
	if n := f.count(key, now.Add(time.Hour)); n != 0 {
		t.Errorf("count %d after an hour", n)
	}
	for i := range 2 * maxFailures {
		f.Add(ObjectKey{Repo: Repository{Upstream: "a", Name: "b"}, What: strconv.Itoa(i)}, &UpstreamError{Status: 503}, now)
	}
	if len(f.byKey) > maxFailures {
		t.Errorf("%d failures are kept", len(f.byKey))
	}
}
