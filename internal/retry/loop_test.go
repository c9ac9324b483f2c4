package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestAttempts(t *testing.T) {
	for name, c := range map[string]struct {
		tries, progressAt, cancelAt int
		pause                       time.Duration
		rounds                      int
		waited                      time.Duration
	}{
		"no pause after the last round": {tries: 3, pause: time.Second, rounds: 3, waited: 2 * time.Second},
		"the zero policy tries once":    {rounds: 1},
		"Max limits the pause":          {tries: 2, pause: time.Hour, rounds: 2, waited: time.Minute},
		"progress starts a new count":   {tries: 3, progressAt: 3, rounds: 5},
		"only the context ends Forever": {tries: Forever, cancelAt: 100, rounds: 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				began, rounds := time.Now(), 0
				for attempt := range (Policy{Tries: c.tries, Base: time.Second, Max: time.Minute}).Attempts(ctx) {
					switch rounds++; rounds {
					case c.progressAt:
						attempt.Progressed()
					case c.cancelAt:
						cancel()
					}
					attempt.SetPause(c.pause)
				}
				if waited := time.Since(began); rounds != c.rounds || waited != c.waited {
					t.Errorf("%d rounds in %v, want %d in %v", rounds, waited, c.rounds, c.waited)
				}
			})
		})
	}
}
