package sharedendpoint

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// TestDrip: a client gets a byte now and then while the check runs, but never the last one.
func TestDrip(t *testing.T) {
	for name, tc := range map[string]struct {
		takes  time.Duration
		result error
		want   string
	}{
		"right at once":      {0, nil, "abcd"},
		"right after a time": {time.Hour, nil, "abcd"},
		"wrong at once":      {0, errDamaged, ""},
		"wrong soon":         {2*dripTime + time.Second, errDamaged, "ab"},
		"wrong after a time": {time.Hour, errDamaged, "abc"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, checked := httptest.NewRecorder(), time.Now().Add(tc.takes)
				err := drip(t.Context(), w, []byte("abcd"), func(ctx context.Context) error {
					select {
					case <-time.After(time.Until(checked)):
						return tc.result
					case <-ctx.Done():
						return ctx.Err()
					}
				})
				if !errors.Is(err, tc.result) || w.Body.String() != tc.want {
					t.Errorf("the client has %q: %v", w.Body, err)
				}
			})
		})
	}
}
