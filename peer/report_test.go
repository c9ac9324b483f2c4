package peer

import (
	"fmt"
	"testing"

	"github.com/shoal-project/shoal/peer/peertest"
)

// TestReportsThrottling: the tracker learns why a node slows its transfers down.
func TestReportsThrottling(t *testing.T) {
	const why = "Pods wait for the CPU"
	r := newRegion(t)
	r.Desire("v1")
	r.newNode(func(c *Config) { c.Throttled = func() string { return why } })
	peertest.Until(t, func() string {
		reports, err := r.Control.Progress(t.Context())
		if err != nil || len(reports) != 1 || reports[0].Throttled != why {
			return fmt.Sprintf("reports: %+v, %v", reports, err)
		}
		return ""
	})
}
