package remote

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// Pause is the wait before a request to a source is repeated.
type Pause struct {
	// Err explains the last try. Tries is how many have failed in a row.
	Err   error
	Tries int
	Until time.Time
}

// IsLasting reports whether the pause is more than a single failure that is over in a moment.
func (p Pause) IsLasting() bool { return p.Tries > 2 || time.Until(p.Until) > 2*time.Second }

type pauseKey struct{}

// OnPause returns a context whose requests call note before each pause. The functions of outer contexts are called, too.
func OnPause(ctx context.Context, note func(Pause)) context.Context {
	return context.WithValue(ctx, pauseKey{}, func(p Pause) {
		note(p)
		notePause(ctx, p)
	})
}

func notePause(ctx context.Context, p Pause) {
	if note, ok := ctx.Value(pauseKey{}).(func(Pause)); ok {
		note(p)
	}
}

// LastPause keeps the latest lasting pause of some work for its status. The zero value has none.
type LastPause struct{ last atomic.Pointer[Pause] }

// Note is the argument of OnPause.
func (l *LastPause) Note(p Pause) {
	if p.IsLasting() {
		l.last.Store(&p)
	}
}

// Describe says why the work waits and until when, or returns "". The text stays while the next try is under way.
func (l *LastPause) Describe(now time.Time) string {
	const tryTime = 2 * time.Second
	p := l.last.Load()
	if p == nil || now.After(p.Until.Add(tryTime)) {
		return ""
	}
	return fmt.Sprintf("%v. Shoal waits until %s", p.Err, p.Until.UTC().Format(time.RFC3339))
}
