package retry

import (
	"context"
	"iter"
	"time"
)

// Attempt is one round of a retry loop.
type Attempt struct {
	policy Policy
	failed int           // attempts since the last progress, without this one
	pause  time.Duration // after this attempt
}

// Attempts is the retry loop. It pauses between the rounds. It ends after p.Tries rounds, or when ctx
// ends; the first round always runs. If p.Tries is Forever, only ctx ends it.
//
//	for attempt := range policy.Attempts(ctx) {
//		if err := send(ctx); !retry.Transient(err) || attempt.Last() {
//			return err
//		}
//	}
//	return ctx.Err()
func (p Policy) Attempts(ctx context.Context) iter.Seq[*Attempt] {
	return func(yield func(*Attempt) bool) {
		for a := (&Attempt{policy: p}); ; a.failed++ {
			a.pause = p.Pause(a.failed)
			if !yield(a) || a.Last() || ctx.Err() != nil || Sleep(ctx, a.pause) != nil {
				return
			}
		}
	}
}

// Forever as Policy.Tries is for work that a service must never give up.
const Forever = -1

// Last reports whether the loop ends after this round.
func (a *Attempt) Last() bool { return a.policy.Tries != Forever && a.failed+1 >= a.policy.Tries }

// Pause returns the pause before the next round.
func (a *Attempt) Pause() time.Duration { return a.pause }

// SetPause replaces the pause before the next round, for example by the one that the server asks for.
// Policy.Max still limits it.
func (a *Attempt) SetPause(d time.Duration) { a.pause = min(d, a.policy.Max) }

// Progressed counts this round as the first one. A long transfer that moves forward can so survive
// any number of broken connections.
func (a *Attempt) Progressed() { a.failed, a.pause = 0, a.policy.Pause(0) }
