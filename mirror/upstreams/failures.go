package upstreams

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

// ObjectKey names one thing that an account can read from a repository, such as "manifest v1" or a blob's digest. The
// repository is a part of the key, because another repository may have the blob.
type ObjectKey struct {
	Repo Repository
	What string
}

// Failures remembers for a short time what upstream refused or failed to send. Meanwhile further requests get the
// same error, and do not reach upstream.
type Failures struct {
	mu    sync.Mutex
	byKey map[ObjectKey]failure
}

type failure struct {
	err      error
	count    int       // failures in a row
	until    time.Time // when err expires
	forgetAt time.Time // when count is reset
}

// maxFailures limits the memory: clients choose what they ask for.
const maxFailures = 4096

// Recent returns the remembered error for key, with the time that is left to wait. It is nil if upstream can be asked.
func (f *Failures) Recent(key ObjectKey, now time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	past, ok := f.byKey[key]
	if !ok || !now.Before(past.until) {
		return nil
	}
	return withRetryAfter(past.err, past.until.Sub(now))
}

// Add remembers err if upstream caused it. It returns err with the time to wait.
func (f *Failures) Add(key ObjectKey, err error, now time.Time) error {
	pause, ok := pauseAfter(err, f.count(key, now))
	if !ok {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byKey == nil {
		f.byKey = map[ObjectKey]failure{}
	}
	if len(f.byKey) >= maxFailures {
		for old, past := range f.byKey {
			if now.After(past.forgetAt) || len(f.byKey) >= maxFailures {
				delete(f.byKey, old)
			}
		}
	}
	f.byKey[key] = failure{err: err, count: f.byKey[key].count + 1, until: now.Add(pause), forgetAt: now.Add(2*pause + time.Minute)}
	return withRetryAfter(err, pause)
}

func withRetryAfter(err error, wait time.Duration) error {
	e, ok := errors.AsType[*UpstreamError](err)
	if !ok {
		return err
	}
	again := *e
	again.RetryAfter = wait
	return &again
}

// count returns the number of failures of `key` in a row.
func (f *Failures) count(key ObjectKey, now time.Time) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	past := f.byKey[key]
	if now.After(past.forgetAt) {
		delete(f.byKey, key)
		return 0
	}
	return past.count
}

// ClearAll forgets all failures.
func (f *Failures) ClearAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.byKey)
}

// Clear forgets the failures of key after a success.
func (f *Failures) Clear(key ObjectKey) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byKey, key)
}

// pauseAfter returns how long err is remembered after `count` earlier failures in a row. Jitter keeps clients from
// retrying at the same time. ok is false for errors that upstream did not cause.
//
// If a registry is down, the pauses are 1 s, 2 s, 4 s, ... and at most a minute, each plus up to 50% jitter. If the
// registry asks for a longer pause (Retry-After), that pause is used, up to 5 minutes.
func pauseAfter(err error, count int) (pause time.Duration, ok bool) {
	e, upstream := errors.AsType[*UpstreamError](err)
	switch {
	case errors.Is(err, ErrWrongBytes):
		pause = doubled(10*time.Second, count)
	case !upstream:
		return 0, false
	case e.Down():
		pause = max(doubled(time.Second, count), min(e.RetryAfter, 5*time.Minute))
	case e.Status == http.StatusNotFound:
		pause = 2 * time.Second // somebody may be pushing it
	default:
		pause = 5 * time.Second // somebody may be correcting the credentials
	}
	return pause + time.Duration(rand.Int64N(int64(pause/2))), true
}

// doubled returns base times 2^count, but at most a minute.
func doubled(base time.Duration, count int) time.Duration {
	return retry.Policy{Base: base, Max: time.Minute}.Backoff(count)
}
