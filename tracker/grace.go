package tracker

import (
	"sync"
	"time"
)

// grace decides how long the tracker waits after its start before it relies on what nodes have reported. It does not
// know yet which pieces the nodes have or are fetching. Without the wait, it would lease those pieces again.
//
// The grace period starts with the first request, not when the process starts. No node can reach this process until the
// service routes to it, which can take any amount of time.
//
//	a node or lease from before the restart was seen   no leases for idleInterval after the first announce
//	no such sign                                       no leases for interval after the swarm was created
//	no such sign within restartKnownAfter              leases at once
//	the swarm was created after idleInterval was over  leases at once
type grace struct {
	interval     time.Duration // each node that downloads announces itself within this time
	idleInterval time.Duration // all other nodes announce themselves within this time

	mu            sync.Mutex
	firstContact  time.Time
	firstAnnounce time.Time
	restarted     bool      // some caller knew an earlier tracker
	lastNewNode   time.Time // the last first report of a node before allReported
	missing       int       // nodes that desired sets list, beyond those that report
}

const (
	// After allReportedAfter, every node has reported its progress again. An idle node reports every 10 s.
	allReportedAfter = 12 * time.Second
	// After a restart, some node that knew the earlier tracker has called within restartKnownAfter. Nodes retry every 5 s.
	restartKnownAfter = 6 * time.Second
	// Thousands of nodes may need longer than allReportedAfter. The wait goes on until no new node has
	// reported for newNodesPause, plus pausePerMissing for each node that is missing, but at most for
	// maxReportWait. Otherwise, late nodes would lose their preloads to others. Example: with
	// 1,000 nodes that are late or have no peer, the pause has 14 s.
	newNodesPause, pausePerMissing = 4 * time.Second, 10 * time.Millisecond
	maxReportWait                  = 3 * time.Minute
)

// noteContact records a call. knewEarlierTracker means that the caller sent the epoch of another tracker.
func (g *grace) noteContact(now time.Time, isAnnounce, knewEarlierTracker bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.firstContact.IsZero() {
		g.firstContact = now
	}
	if isAnnounce && g.firstAnnounce.IsZero() {
		g.firstAnnounce = now
	}
	g.restarted = g.restarted || knewEarlierTracker
}

// allReported reports whether all nodes have had time to report their progress since the start.
func (g *grace) allReported(now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.allReportedLocked(now)
}

// noteNewNode records the first report of a node.
func (g *grace) noteNewNode(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.allReportedLocked(now) {
		g.lastNewNode = now
	}
}

// noteMissing records how many nodes may still come.
func (g *grace) noteMissing(now time.Time, nodes int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.allReportedLocked(now) {
		g.missing = max(nodes, 0)
	}
}

func (g *grace) allReportedLocked(now time.Time) bool {
	if g.restarted {
		waited := now.Sub(g.firstContact)
		paused := min(waited, now.Sub(g.lastNewNode)) >= g.pause()
		return waited >= maxReportWait || waited >= allReportedAfter && paused
	}
	return !g.firstContact.IsZero() && !now.Before(g.firstContact.Add(restartKnownAfter))
}

// pause returns how long a restarted tracker waits for the next new node. g.mu is held.
func (g *grace) pause() time.Duration {
	extra := time.Duration(g.missing) * pausePerMissing
	wasOverloaded := g.lastNewNode.After(g.firstContact.Add(allReportedAfter))
	if g.missing > 0 && wasOverloaded { // the last few nodes come only after a timeout
		extra = max(extra, allReportedAfter)
	}
	return newNodesPause + extra
}

// isOver reports whether all nodes have had time to announce themselves in their swarms.
func (g *grace) isOver(now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !now.Before(g.firstAnnounce.Add(g.idleInterval))
}

// leaseStart returns the time from which a swarm gives leases. The zero time means at once. isOld means that a node joined
// the swarm with pieces or leases from an earlier tracker.
func (g *grace) leaseStart(created time.Time, isOld bool) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	allAnnounced := g.firstAnnounce.Add(g.idleInterval)
	isFirstTracker := !isOld && !g.restarted && !created.Before(g.firstContact.Add(restartKnownAfter))
	if isFirstTracker || !created.Before(allAnnounced) {
		return time.Time{}
	}
	start := created.Add(g.interval)
	if (isOld || g.restarted) && start.Before(allAnnounced) {
		return allAnnounced
	}
	return start
}

// mirrorsDue returns the time by which every running mirror has reported to this tracker.
func (g *grace) mirrorsDue() time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.firstContact.Add(mirrorSilentAfter)
}
