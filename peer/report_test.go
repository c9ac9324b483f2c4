package peer

import (
	"fmt"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestReportsThrottling: the tracker learns why a node slows its transfers down.
func TestReportsThrottling(t *testing.T) {
	t.Parallel()
	const why = "Pods wait for the CPU"
	r := newRegion(t)
	r.Desire("v1")
	r.newNode(func(c *Config) { c.Throttled = func() string { return why } })
	wait.Until(t, func() error {
		reports, err := r.Control.Progress(wait.Context(t))
		if err != nil || len(reports) != 1 || reports[0].Throttled != why {
			return fmt.Errorf("reports: %+v, %w", reports, err)
		}
		return nil
	})
}
