package swarm

import (
	"slices"
	"sync"
)

// maxReached is how many nodes Client.Reached returns.
const maxReached = 16

// reachedNodes are the IP addresses of the nodes to which this node has connected last, the oldest first.
type reachedNodes struct {
	mu    sync.Mutex
	hosts []string
}

func (r *reachedNodes) add(host string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hosts = append(slices.DeleteFunc(r.hosts, func(other string) bool { return other == host }), host)
	r.hosts = slices.Delete(r.hosts, 0, max(0, len(r.hosts)-maxReached))
}

// Reached returns the IP addresses of the last few nodes to which this node has connected. The tracker names nodes of
// all clusters of a region, so gossip finds the other clusters by these addresses.
func (c *Client) Reached() []string {
	c.reached.mu.Lock()
	defer c.reached.mu.Unlock()
	return slices.Clone(c.reached.hosts)
}
