// Package wait is how tests and benchmarks wait for what other goroutines and processes do. Every
// wait has a deadline, and its failure says what was still missing.
//
// t.Context() is no deadline: it ends only after the test has returned.
package wait

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

// Patience is the deadline of a wait that has no other. It only ends tests that would hang, so it
// is long enough for a busy machine.
const Patience = 2 * time.Minute

// Context returns a context that ends after Patience, or with the test. If a call runs into that
// deadline, the test fails. Otherwise a hang would pass for the error that a test expects.
func Context(t testing.TB) context.Context {
	ctx := &watched{Context: Within(t, Patience)}
	t.Cleanup(func() {
		if ctx.hit.Load() {
			t.Errorf("a call has hung for %s", Patience)
		}
	})
	return ctx
}

// watched records whether anybody was still there to see its deadline pass.
type watched struct {
	context.Context
	hit atomic.Bool
}

func (w *watched) Err() error {
	err := w.Context.Err()
	if errors.Is(err, context.DeadlineExceeded) {
		w.hit.Store(true)
	}
	return err
}

// Value hides the inner context. Derived contexts would attach to it, and never call Err.
func (*watched) Value(any) any { return nil }

// AfterFunc saves a goroutine for each derived context.
func (w *watched) AfterFunc(f func()) func() bool { return context.AfterFunc(w.Context, f) }

// Within returns a context that ends after d, or with the test.
func Within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// Until repeats check until it returns nil. After Patience, the test fails with its last error.
func Until(t testing.TB, check func() error) {
	t.Helper()
	// Cleanup functions wait, too, and t.Context() has ended by then.
	ctx := context.WithoutCancel(t.Context())
	if err := Poll(ctx, func(context.Context) error { return check() }); err != nil {
		t.Fatal(err)
	}
}

// For repeats done until it returns true. what names the event in the test's failure.
func For(t testing.TB, what string, done func() bool) {
	t.Helper()
	missing := errors.New(what)
	Until(t, func() error {
		if done() {
			return nil
		}
		return missing
	})
}

// Receive returns the next value of c. what names the event in the test's failure.
func Receive[T any](t testing.TB, what string, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(Patience):
		t.Fatalf("waited %s: %s", Patience, what)
	}
	return value
}

// Poll repeats check until it returns nil or a Final error, or until ctx ends. A ctx without a
// deadline ends after Patience. Each pause is a twentieth of the time waited so far, from 1 to
// 100 ms: a short wait ends promptly, and a long one leaves the CPUs to what it waits for.
func Poll(ctx context.Context, check func(context.Context) error) error {
	return poll(ctx, time.Millisecond, 100*time.Millisecond, check)
}

// PollEvery is Poll with a fixed pause, for measurements and for expensive checks.
func PollEvery(ctx context.Context, pause time.Duration, check func(context.Context) error) error {
	return poll(ctx, pause, pause, check)
}

func poll(ctx context.Context, least, most time.Duration, check func(context.Context) error) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, Patience)
		defer cancel()
	}
	began := time.Now()
	var missing error
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if f, ok := errors.AsType[final](err); ok {
			return f.error
		}
		if missing == nil || ctx.Err() == nil { // a check that the deadline cut off says nothing
			missing = err
		}
		if err := retry.Sleep(ctx, min(max(time.Since(began)/20, least), most)); err != nil {
			return fmt.Errorf("waited %s (%w): %w", time.Since(began).Round(time.Second), err, missing)
		}
	}
}

type final struct{ error }

// Final marks the error of a check after which waiting is useless, such as the end of a process.
// Final(nil) is nil.
func Final(err error) error {
	if err == nil {
		return nil
	}
	return final{err}
}
