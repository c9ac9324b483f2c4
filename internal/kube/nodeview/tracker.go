package nodeview

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/shoal-project/shoal/tracker/client"
)

const (
	// A tracker, a member and a hub each have more time than those whom they ask. So the error names the one that hangs.
	trackerTimeout, memberTimeout, Timeout = 4 * time.Second, 6 * time.Second, 12 * time.Second
	// GlanceWait and glanceTimeout are the same for Client.Glance: of the hub, and of the client.
	GlanceWait, glanceTimeout = 3 * time.Second, 4 * time.Second
	// minKeep is for how long errors, and the answers of members, are reused.
	minKeep = 500 * time.Millisecond
)

const noAnswer = "the region's tracker does not answer: check that it runs, and that its address is right"

// FromTracker returns the nodes of a tracker's cluster. It keeps to the tracker's wire.NodesReply.ReuseMS.
func FromTracker(tracker *client.Client) *Reused[Cluster] {
	return &Reused[Cluster]{Timeout: trackerTimeout, Read: func(ctx context.Context) (Cluster, time.Duration) {
		reply, err := tracker.Nodes(ctx)
		netErr, isNetwork := errors.AsType[*net.OpError](err)
		switch {
		case isNetwork && netErr.Op == "dial":
			return Cluster{Error: noAnswer + " (" + netErr.Err.Error() + ")"}, minKeep
		case errors.Is(err, context.DeadlineExceeded):
			return Cluster{Error: noAnswer}, minKeep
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

// FromMember returns the nodes of the client's own cluster, for its hub.
func FromMember(c *Client) *Reused[Cluster] {
	return &Reused[Cluster]{Timeout: memberTimeout, Read: c.readMember}
}

func (c *Client) readMember(ctx context.Context) (Cluster, time.Duration) {
	fleet, err := c.get(ctx, scope{own: true}, maxMember)
	switch {
	case errors.Is(err, DeniedError{}):
		return Cluster{Error: "the hub may not see its nodes: upgrade Shoal there, " +
			"or give the hub's account the ClusterRole shoal-viewer"}, minKeep
	case err != nil:
		return Cluster{Error: err.Error()}, minKeep
	case len(fleet.Clusters) != 1:
		return Cluster{Error: "it has no peers: set the Helm value member.enabled there"}, minKeep
	}
	return fleet.Clusters[0], minKeep
}
