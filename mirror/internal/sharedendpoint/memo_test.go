package sharedendpoint

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/mirror/internal/background"
)

func startMemo(t *testing.T, limit int) *memo[int] {
	cfg := Config{Settings: Settings{Now: time.Now}, Runner: background.NewRunner()}
	go cfg.Runner.Run(t.Context())
	return newMemo(cfg, limit, func(size int) int { return size })
}

func TestMemoStaysWithinItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 100_000
		m := startMemo(t, limit)
		for i := range 500 {
			what := fmt.Sprint(i % 70)
			if _, err := m.get(t.Context(), time.Now().Add(time.Second), what, "", func(context.Context, string, int) (int, error) { return i * 10, nil }); err != nil {
				t.Fatal(err)
			}
			m.alias(what, fmt.Sprint(i%13), "")
			sum := 0
			for _, q := range m.byKey.Values() {
				sum += q.memory
			}
			if sum != m.used || sum > limit {
				t.Fatalf("step %d: the answers take %d bytes, and %d are counted", i, sum, m.used)
			}
		}
	})
}

// As an outage, a list that is too long would be read again and again, and an old commit would count for ever.
func TestMemoRemembersListThatIsTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, now, asked := startMemo(t, 1<<20), time.Now(), 0
		m.cfg.Now = func() time.Time { return now }
		for range 61 {
			_, err := m.get(t.Context(), time.Now().Add(time.Second), "list", "", func(context.Context, string, int) (int, error) {
				asked++
				return 0, fmt.Errorf("a/b: %w", modelhub.ErrTooManyFiles)
			})
			if err == nil || isOutage(err) {
				t.Fatalf("the error is %v", err)
			}
			now = now.Add(time.Minute)
		}
		if asked != 2 {
			t.Errorf("within 61 minutes, the source was asked %d times", asked)
		}
	})
}

// Only the first caller waits for a source that hangs, and the questions to it are limited.
func TestMemoWithSourceThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMemo(t, 1<<30)
		get := func(what int, patience time.Duration) (time.Duration, error) {
			begun := time.Now()
			_, err := m.get(t.Context(), begun.Add(patience), fmt.Sprint(what), "", func(ctx context.Context, _ string, _ int) (int, error) {
				<-ctx.Done()
				return 0, ctx.Err()
			})
			return time.Since(begun), err
		}
		for _, want := range []time.Duration{5 * time.Second, 0} {
			if took, err := get(0, 5*time.Second); took != want || !errors.Is(err, errSlow) {
				t.Errorf("after %v instead of %v: %v", took, want, err)
			}
		}
		for i := range maxRunning + 1 {
			if _, err := get(i, 0); errors.Is(err, errBusy) != (i == maxRunning) {
				t.Fatalf("question %d: %v", i, err)
			}
		}
	})
}
