package remote

import (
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

// PauseFunc is called before each pause, from several goroutines. It may be nil.
type PauseFunc func(Pause)

// And returns a function that calls f and other.
func (f PauseFunc) And(other PauseFunc) PauseFunc {
	return func(p Pause) {
		f.note(p)
		other.note(p)
	}
}

func (f PauseFunc) note(p Pause) {
	if f != nil {
		f(p)
	}
}

// LastPause keeps the latest lasting pause of some work for its status. The zero value has none.
type LastPause struct{ last atomic.Pointer[Pause] }

// Note is a PauseFunc.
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
