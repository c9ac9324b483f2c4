package publish

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestLayersFollowTheStreams(t *testing.T) {
	const mib = 1 << 20
	for name, tt := range map[string]struct {
		fixed, streams int
		size, left     int64 // of each layer: at first, and once it has begun
		want           int64
	}{
		"few streams":            {0, 2, mib, mib, 4},
		"large layers":           {0, 32, 5000 * mib, 5000 * mib, 4},
		"large layers that end":  {0, 32, 5000 * mib, mib, 16},
		"a range for each":       {0, 32, 16 * mib, 16 * mib, 8},
		"two streams for each":   {0, 32, mib, mib, 16},
		"a fixed number":         {2, 32, mib, mib, 2},
		"a fixed number of many": {20, 2, mib, mib, 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := &layerQueue{fixed: tt.fixed, streams: func() int { return tt.streams }}
				var begun, together atomic.Int64
				finish := make(chan struct{})
				time.AfterFunc(time.Minute, func() { // virtual time
					together.Store(begun.Load())
					close(finish)
				})
				err := q.runAll(t.Context(), slices.Repeat([]int64{tt.size}, 40), func(_ context.Context, i int) error {
					begun.Add(1)
					q.noteLeft(i, tt.left)
					<-finish
					return nil
				})
				if err != nil || together.Load() != tt.want || begun.Load() != 40 {
					t.Errorf("%d layers at once, want %d; %d in all: %v", together.Load(), tt.want, begun.Load(), err)
				}
			})
		})
	}
}

func TestLayerQueueStops(t *testing.T) {
	q, sizes := &layerQueue{fixed: 1, streams: func() int { return 2 }}, make([]int64, 3)
	broken, begun := errors.New("broken"), 0
	err := q.runAll(t.Context(), sizes, func(context.Context, int) error { begun++; return broken })
	if !errors.Is(err, broken) || begun != 1 {
		t.Errorf("%d layers with an error: %v", begun, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err = q.runAll(ctx, sizes, func(context.Context, int) error { cancel(); return nil })
	if !errors.Is(err, context.Canceled) {
		t.Errorf("layers were left out: %v", err)
	}
}
