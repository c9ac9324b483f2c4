package mirrorclient

import (
	"time"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// IsAway reports whether err means that a mirror does not answer at all, as while it is being replaced. It is false for
// a mirror that answers with an error.
func IsAway(err error) bool { return registry.Unavailable(err) && registry.StatusOf(err) == 0 }

// AwayPause returns the longest pause between two requests to a mirror that is away. A longer one would spare nobody, and
// the node would keep waiting after the mirror is back.
func AwayPause() time.Duration { return retry.Jitter(3 * time.Second) }

// RetrySoonIfAway limits the pause after an attempt that has failed with err to AwayPause, if the mirror is away.
func RetrySoonIfAway(attempt *retry.Attempt, err error) {
	if IsAway(err) {
		attempt.Progressed() // once the mirror answers with errors, the pauses begin to grow
		attempt.SetPause(AwayPause())
	}
}
