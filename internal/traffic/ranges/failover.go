package ranges

import (
	"iter"
	"sync"
	"time"
)

// preferFirstAfter is how long another holder is used after the first one failed.
const preferFirstAfter = 15 * time.Second

// Failover remembers which holder of a list works, so that a dead mirror delays one request and not each. The first
// holder is preferred. The zero value is usable, also by several goroutines.
type Failover struct {
	mu      sync.Mutex
	current int
	since   time.Time
}

// Order yields each index of a list of n holders once, beginning with the one that works. The caller ends the loop when
// a holder has delivered. Continuing it means that the holder has failed.
func (f *Failover) Order(n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		first := f.preferred()
		for try := range n {
			k := (first + try) % n
			if !yield(k) {
				return
			}
			f.addFailure(k, n)
		}
	}
}

func (f *Failover) preferred() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.current != 0 && time.Since(f.since) > preferFirstAfter {
		f.current = 0
	}
	return f.current
}

// addFailure moves on to the next of n holders, unless another request has already done that.
func (f *Failover) addFailure(failed, n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.current%n == failed {
		f.current, f.since = (failed+1)%n, time.Now()
	}
}
