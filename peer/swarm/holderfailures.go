package swarm

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// avoidSilent is how long a node is avoided after it sent nothing, and avoidLiar is how long after
	// it sent wrong bytes.
	avoidSilent = 30 * time.Second
	avoidLiar   = 10 * time.Minute
	// maxZoneFailures is how many nodes in a row may send nothing before this node assumes that it cannot reach other zones.
	// Each failed connection can take seconds.
	maxZoneFailures = 3
)

// holderFailures records which nodes did not send the ranges that were requested from them.
type holderFailures struct {
	mu         sync.Mutex
	avoidUntil map[string]time.Time // by node
	inARow     int
	aloneUntil time.Time // this node fetches nothing from other zones until this time
}

// addSuccess records that a node has sent a range.
func (f *holderFailures) addSuccess() {
	f.mu.Lock()
	f.inARow = 0
	f.mu.Unlock()
}

// add records that a node has sent nothing, or wrong bytes.
func (f *holderFailures) add(node string, wrongBytes bool, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.avoidUntil == nil {
		f.avoidUntil = map[string]time.Time{}
	}
	if wrongBytes {
		f.avoidUntil[node] = now.Add(avoidLiar)
		return // the other zone is reachable
	}
	f.avoidUntil[node] = now.Add(avoidSilent)
	f.inARow++
	if f.inARow >= maxZoneFailures {
		f.inARow = 0
		f.aloneUntil = now.Add(avoidSilent)
	}
}

// avoided returns the names of the nodes that are avoided.
func (f *holderFailures) avoided(now time.Time) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.avoidUntil, func(_ string, until time.Time) bool { return now.After(until) })
	return slices.Sorted(maps.Keys(f.avoidUntil))
}

// isAvoided reports whether a node is avoided.
func (f *holderFailures) isAvoided(node string, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Before(f.avoidUntil[node]) {
		return true
	}
	delete(f.avoidUntil, node)
	return false
}

// reachesOnlyOwnZone reports whether this node probably cannot reach other zones.
func (f *holderFailures) reachesOnlyOwnZone(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return now.Before(f.aloneUntil)
}
