package repair

import (
	"testing"
	"time"
)

func TestScrubPause(t *testing.T) {
	now, day := time.Now(), 24*time.Hour
	for name, c := range map[string]struct {
		state ScrubState
		want  time.Duration
	}{
		"three days ago":     {ScrubState{Ended: now.Add(-3 * day)}, 4 * day},
		"overdue":            {ScrubState{Ended: now.Add(-30 * day)}, 0},
		"interrupted":        {ScrubState{Ended: now, After: "layer 1"}, 0},
		"clock was set back": {ScrubState{Ended: now.Add(300 * day)}, 7 * day},
	} {
		if got := c.state.pause(now, 7*day); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
