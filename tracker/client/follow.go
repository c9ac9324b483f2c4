package client

import (
	"context"
	"errors"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Follower follows the desired set, for a node or a mirror.
type Follower struct {
	// Ask calls Client.Desired with this revision, and lets the tracker wait for a change.
	Ask func(ctx context.Context, revision string) (wire.DesiredReply, error)
	// Apply gets each set, also one whose revision has not changed.
	Apply func(set wire.DesiredReply, changed bool) error
	// Failed gets each error of Ask and Apply, and the number of errors directly before it. It returns the pause
	// before the next request. ErrNoDesired is no failure.
	Failed func(err error, before int) time.Duration
}

// Run returns when ctx ends. While the tracker does not answer, or has no desired set, nothing is applied.
func (f Follower) Run(ctx context.Context) {
	var revision string
	for failures := 0; ctx.Err() == nil; {
		set, err := f.Ask(ctx, revision)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, ErrNoDesired):
			err = nil // the tracker has waited before it answered
		case err == nil:
			err = f.Apply(set, set.Revision != revision)
			revision = set.Revision
		}
		if err == nil {
			failures = 0
			continue
		}
		if ctx.Err() != nil || retry.Sleep(ctx, f.Failed(err, failures)) != nil {
			return
		}
		failures++
	}
}
