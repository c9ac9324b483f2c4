package wait

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var errMissing = errors.New("the model is missing")

func TestPoll(t *testing.T) {
	for name, tc := range map[string]struct {
		deadline time.Duration
		second   func(context.Context) error // all checks after the first, which fails
		want     error
		takes    time.Duration
	}{
		"success":           {0, func(context.Context) error { return nil }, nil, time.Millisecond},
		"a final error":     {0, func(context.Context) error { return Final(errMissing) }, errMissing, time.Millisecond},
		"no deadline":       {0, func(context.Context) error { return errMissing }, errMissing, Patience},
		"a longer deadline": {2 * Patience, func(context.Context) error { return errMissing }, errMissing, 2 * Patience},
		"a check hangs":     {0, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, errMissing, Patience},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, began, checks := t.Context(), time.Now(), 0
				if tc.deadline > 0 {
					ctx = Within(t, tc.deadline)
				}
				err := Poll(ctx, func(ctx context.Context) error {
					if checks++; checks == 1 {
						return errMissing
					}
					return tc.second(ctx)
				})
				if took := time.Since(began); !errors.Is(err, tc.want) || took != tc.takes {
					t.Errorf("%v after %s, want %v after %s", err, took, tc.want, tc.takes)
				}
			})
		})
	}
}

// failing records the failure of a test.
type failing struct {
	testing.TB
	message string
}

func (f *failing) Fatal(args ...any)                 { f.message = fmt.Sprint(args...) }
func (f *failing) Fatalf(format string, args ...any) { f.message = fmt.Sprintf(format, args...) }
func (f *failing) Errorf(format string, args ...any) { f.Fatalf(format, args...) }

func TestOnlyAHangFails(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		var f failing
		synctest.Test(t, func(t *testing.T) {
			f.TB = t
			call, cancel := context.WithCancel(Context(&f))
			if hangs {
				<-call.Done()
			}
			cancel()
			<-Within(t, 2*Patience).Done() // the test goes on
		})
		if (f.message != "") != hangs {
			t.Errorf("the call hangs: %t, and the failure is %q", hangs, f.message)
		}
	}
}

func TestDeadlinesFire(t *testing.T) {
	for name, hang := range map[string]func(testing.TB){
		"Until":   func(t testing.TB) { Until(t, func() error { return errMissing }) },
		"For":     func(t testing.TB) { For(t, "the model", func() bool { return false }) },
		"Receive": func(t testing.TB) { Receive(t, "the model", make(chan int)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &failing{TB: t}
			if hang(f); !strings.Contains(f.message, "the model") {
				t.Errorf("%s fails with %q", name, f.message)
			}
		})
	}
}
