package nodeview

import (
	"context"
	"errors"
	"time"

	"github.com/shoal-project/shoal/tracker/client"
)

const (
	// A tracker, a member and a hub each have more time than those whom they ask. So the error names the one that hangs.
	trackerTimeout, memberTimeout, Timeout = 4 * time.Second, 6 * time.Second, 12 * time.Second
	// minKeep is for how long errors, and the answers of members, are reused.
	minKeep = 500 * time.Millisecond
)

// FromTracker returns the nodes of a tracker's cluster. It keeps to the tracker's wire.NodesReply.ReuseMS.
func FromTracker(tracker *client.Client) *Reused[Cluster] {
	return &Reused[Cluster]{Timeout: trackerTimeout, Read: func(ctx context.Context) (Cluster, time.Duration) {
		reply, err := tracker.Nodes(ctx)
		switch {
		case client.IsNotFound(err):
			err = errors.New("it is of an earlier release: upgrade Shoal in the cluster where it runs")
		case err == nil:
			err = check(&reply)
		}
		if err != nil {
			return Cluster{Error: "the region's tracker does not list the nodes: " + err.Error()}, minKeep
		}
		return Cluster{NodesReply: reply}, time.Duration(reply.ReuseMS) * time.Millisecond
	}}
}
