package mirrorclient

import (
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// TestRetrySoonIfAway: pauses grow only while a mirror answers with errors.
func TestRetrySoonIfAway(t *testing.T) {
	for name, tt := range map[string]struct {
		err   error
		grows bool
	}{
		"no answer": {&registry.Error{Err: syscall.ECONNREFUSED}, false},
		"fails":     {&registry.Error{Status: http.StatusServiceUnavailable}, true},
		"full disk": {syscall.ENOSPC, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				round := 0
				for attempt := range (retry.Policy{Tries: retry.Forever, Base: time.Second, Max: time.Minute}).Attempts(t.Context()) {
					RetrySoonIfAway(attempt, tt.err)
					if round++; round == 10 {
						if grown := attempt.Pause() > 5*time.Second; grown != tt.grows {
							t.Errorf("the tenth pause is %s", attempt.Pause())
						}
						return
					}
				}
			})
		})
	}
}
