package tracker

import (
	"testing"
	"time"
)

// TestFirstSwarm: the first pull after an installation waits only if there may have been an earlier tracker.
func TestFirstSwarm(t *testing.T) {
	for name, tc := range map[string]struct {
		after                  time.Duration // the first contact
		restarted, isOld, wait bool
	}{
		"a new installation": {after: time.Minute},
		"too early to know":  {after: time.Second, wait: true},
		"a restart":          {after: time.Minute, restarted: true, wait: true},
		"a node has pieces":  {after: time.Minute, isOld: true, wait: true},
	} {
		t.Run(name, func(t *testing.T) {
			g, contact := grace{interval: time.Second, idleInterval: 6 * time.Second}, time.Now()
			created := contact.Add(tc.after)
			g.noteContact(contact, false, tc.restarted)
			g.noteContact(created, true, false)
			if got := g.leaseStart(created, tc.isOld).After(created); got != tc.wait {
				t.Errorf("leases wait: %t", got)
			}
		})
	}
}
