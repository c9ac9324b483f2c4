package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

// Jitter returns a random duration between d/2 and 3d/2. This keeps processes that failed together from retrying
// together.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d) }

// SleepAbout waits for Jitter(d), or for the end of ctx. It reports whether ctx is still valid.
func SleepAbout(ctx context.Context, d time.Duration) bool { return Sleep(ctx, Jitter(d)) == nil }
