package transfer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/tracker/client"
)

const (
	// If the tracker has not answered for trackerLost, the node continues without it. A restart of the tracker takes
	// less time. A call usually takes milliseconds, and may take this long.
	trackerLost = 3 * time.Second
	// trackerRetry is how often the node tries a lost tracker.
	trackerRetry = 10 * time.Second
)

var errTrackerLost = errors.New("the tracker does not answer")

// trackerContact decides for the whole node whether the tracker is lost. All transfers call the tracker through it, so
// a tracker on a dead node delays the node once, and not for each layer.
type trackerContact struct {
	log   *slog.Logger
	slack time.Duration // patience.Slack.Tracker

	mu           sync.Mutex
	failingSince time.Time // when the first of the unanswered calls began; zero if the last call was answered
	answeredAt   time.Time
	triedAt      time.Time // when the last call began
}

// call calls the tracker, and notes whether it answers. While the tracker is lost, call returns errTrackerLost at once,
// except for one try in each trackerRetry.
func (c *trackerContact) call(ctx context.Context, request func(context.Context) error) error {
	return c.callWithin(ctx, trackerLost, request)
}

// callWithin is call with another timeout.
func (c *trackerContact) callWithin(ctx context.Context, timeout time.Duration, request func(context.Context) error) error {
	began := time.Now()
	if !c.mayTry(began) {
		return errTrackerLost
	}
	limited, cancel := context.WithTimeout(ctx, timeout+c.slack)
	defer cancel()
	var pauses patience.Pauses
	pauses.Watch()
	defer pauses.Stop()
	err := request(limited)
	c.record(ctx, began, &pauses, err)
	return err
}

// record notes how a call has ended.
func (c *trackerContact) record(ctx context.Context, began time.Time, pauses *patience.Pauses, err error) {
	switch {
	case err == nil || isRefusal(err):
		c.answered()
	case ctx.Err() != nil:
	case pauses.ExcuseOthers(time.Now()): // the answer may have come while this process stood still
		c.failed(time.Now(), err)
	default:
		c.failed(began, err)
	}
}

// isRefusal reports whether the tracker has answered with an error, for example because it has no room for a swarm.
func isRefusal(err error) bool {
	_, ok := errors.AsType[*client.Error](err)
	return ok
}

func (c *trackerContact) mayTry(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isLostLocked(now) && now.Sub(c.triedAt) < trackerRetry {
		return false
	}
	c.triedAt = now
	return true
}

func (c *trackerContact) answered() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.failingSince.IsZero() {
		c.log.Info("tracker answers again", "seconds", time.Since(c.failingSince).Seconds())
	}
	c.failingSince, c.answeredAt = time.Time{}, time.Now()
}

func (c *trackerContact) failed(began time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failingSince.IsZero() {
		c.failingSince = began
		if c.answeredAt.After(began) { // another call was answered while this one waited
			c.failingSince = c.answeredAt
		}
		c.log.Warn("tracker does not answer", "error", err)
	}
}

func (c *trackerContact) isLost() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isLostLocked(time.Now())
}

// isLostLocked is isLost at a given time. c.mu is held.
func (c *trackerContact) isLostLocked(now time.Time) bool {
	return !c.failingSince.IsZero() && now.Sub(c.failingSince) >= trackerLost+c.slack
}
