package concurrent

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestEachStops(t *testing.T) {
	for _, failure := range []error{io.EOF, nil} {
		ctx, cancel := context.WithCancel(t.Context())
		calls, want := 0, failure
		err := Each(ctx, []error{failure, nil, nil}, 1, func(_ context.Context, err error) error {
			calls++
			if err == nil {
				cancel()
				want = context.Canceled
			}
			return err
		})
		cancel()
		if calls != 1 || !errors.Is(err, want) {
			t.Errorf("%d calls and %v, want 1 and %v", calls, err, want)
		}
	}
}

func TestTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wakeup, begin := make(chan struct{}, 1), time.Now()
		Wake(wakeup)
		Wake(wakeup)
		var got []float64
		stop := Start(t.Context(), func(ctx context.Context) {
			for now := range Ticks(ctx, 2*time.Second, wakeup) {
				got = append(got, now.Sub(begin).Seconds())
			}
		})
		Sleep(t.Context(), 5*time.Second, nil)
		stop()
		if !slices.Equal(got, []float64{0, 2, 4}) {
			t.Errorf("ticks after %v seconds", got)
		}
	})
}

func TestLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var locks Locks[string]
		unlock, _ := locks.Lock(t.Context(), "a")
		time.AfterFunc(time.Minute, unlock)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := locks.Lock(short, "b"); err != nil {
			t.Errorf("another key: %v", err)
		}
		if _, err := locks.Lock(short, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a held key: %v", err)
		}
		if _, err := locks.Lock(t.Context(), "a"); err != nil {
			t.Errorf("after unlock: %v", err)
		}
	})
}
