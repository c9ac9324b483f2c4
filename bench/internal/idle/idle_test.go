package idle

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// worker uses one CPU from its start until busyFor has passed.
type worker struct {
	began   time.Time
	busyFor time.Duration
}

func (worker) AwaitChecked(context.Context) error { return nil }

func (w worker) CPU() (float64, error) { return min(time.Since(w.began), w.busyFor).Seconds(), nil }

func TestCPUCountsUntilAllNodesAreIdle(t *testing.T) {
	for _, c := range []struct {
		name    string
		busyFor []time.Duration
		want    float64
		wantErr error
	}{
		{name: "idle already", busyFor: []time.Duration{0}},
		{name: "one node works longer", busyFor: []time.Duration{time.Second, 3 * time.Second}, want: 4},
		{name: "never idle", busyFor: []time.Duration{time.Hour}, wantErr: context.DeadlineExceeded},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []worker
				for _, d := range c.busyFor {
					nodes = append(nodes, worker{time.Now(), d})
				}
				if got, err := CPU(t.Context(), nodes); got != c.want || !errors.Is(err, c.wantErr) {
					t.Errorf("got %v, %v; want %v, %v", got, err, c.want, c.wantErr)
				}
			})
		})
	}
}
