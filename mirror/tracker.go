package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Tracker knows which models the nodes of the region need. *client.Client implements it.
type Tracker interface {
	// Desired returns the whole desired set if node is "". If the set still has the given revision, Desired waits for a
	// change, at most for the duration `wait`. If there is none, it returns the same set again. The error is
	// client.ErrNoDesired if no controller has sent a set yet.
	Desired(ctx context.Context, node, revision string, wait time.Duration) (wire.DesiredReply, error)
	// Report tells the tracker which desired images the mirror can read.
	Report(ctx context.Context, p wire.Progress) error
}

// trackerPause is how long the mirror waits after a failed request to the tracker.
const trackerPause = 5 * time.Second

// followTracker serves the registries that replicas name, and pins the blobs of desired models, until ctx ends. If
// the tracker does not answer, or has no desired set yet, nothing changes.
func (m *Mirror) followTracker(ctx context.Context) {
	client.Follower{
		Ask: func(ctx context.Context, revision string) (wire.DesiredReply, error) {
			return m.cfg.Tracker.Desired(ctx, "", revision, m.passInterval())
		},
		// The tracker sends the same set again after a while. By then, tags may point to other images.
		Apply: func(set wire.DesiredReply, _ bool) error {
			// Nodes can read the images at once. Pinning their blobs takes longer, because it reads all manifests.
			err := errors.Join(m.serveDesired(set), m.pinDesired(ctx, set))
			m.blobs.RemoveEndedDrafts()
			if ended := m.prefetched.takeEnded(set.Unfinished, time.Now()); len(ended) > 0 {
				err = errors.Join(err, m.blobs.Drop(ctx, ended)) // those of a finished model are pinned
			}
			return err
		},
		Failed: func(err error, _ int) time.Duration {
			m.log.WarnContext(ctx, "not all desired models can be read", slog.Any("error", err))
			return trackerPause
		},
	}.Run(ctx)
}

// serveDesired lets nodes read the images in set. The registries come first, because nodes may read as soon as the
// images are set.
func (m *Mirror) serveDesired(set wire.DesiredReply) error {
	err := m.upstreams.SetNamed(set.Registries, set.Partial)
	return errors.Join(err, m.access.SetDesiredImages(set, time.Now()))
}

const (
	// askTrackerEvery is the shortest time between two requests of awaitDesired.
	askTrackerEvery = 200 * time.Millisecond
	// awaitDesiredTime is how long a node waits for the tracker in awaitDesired.
	awaitDesiredTime = 2 * time.Second
)

// errTrackerSilent means that the mirror would refuse a node, but cannot find out whether its desired set is out of
// date.
var errTrackerSilent = errors.New("the mirror knows no model of this cluster with this image, and the region's tracker does not answer whether there is a new one: wait until it answers")

// awaitDesired asks the tracker for the desired set before a node is refused. The node may know a new model before
// the mirror does. awaitDesired reports whether the set has changed since the given version. Concurrent callers share a
// request. The error is errTrackerSilent.
func (m *Mirror) awaitDesired(ctx context.Context, version int) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, awaitDesiredTime)
	defer cancel()
	for called := time.Now(); ; {
		now, asked := m.access.Version(), m.trackerAsked.Load()
		switch {
		case now != version:
			return true, nil
		case errors.Is(err, context.DeadlineExceeded):
			return false, errTrackerSilent
		case err != nil || asked.After(called):
			return false, err
		}
		// A shared request that began before this call may return a stale set, so a second request may be needed.
		_, err = m.runner.Share(ctx, "desired set", m.askTracker)
	}
}

// askTracker fetches the current desired set from the tracker, and lets nodes read its images.
func (m *Mirror) askTracker(ctx context.Context) (any, error) {
	asked := *m.trackerAsked.Load()
	select {
	case <-time.After(time.Until(asked.Add(askTrackerEvery))):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	asked = time.Now()
	set, err := m.cfg.Tracker.Desired(ctx, "", "", 0)
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", errTrackerSilent, err)
	}
	if err := m.serveDesired(set); err != nil {
		m.log.WarnContext(ctx, "not all desired models can be read", slog.Any("error", err))
	}
	m.trackerAsked.Store(&asked)
	return nil, nil //nolint:nilnil // there is only an error to return
}
