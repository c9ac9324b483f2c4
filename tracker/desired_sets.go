package tracker

import (
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// desiredSets contains the desired set of each cluster whose controller has written one.
type desiredSets struct {
	mu         sync.Mutex
	sets       map[string]*desiredSet // by cluster
	firstWrite time.Time
	changed    chan struct{} // closed and replaced at each change, to wake long polls
}

// get returns the set of a cluster, or nil if its controller has written none.
func (d *desiredSets) get(cluster string) *desiredSet {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.sets[cluster]
}

// renew is like get, but also keeps the set for another keepDesired. It is for requests from the cluster's controller.
func (d *desiredSets) renew(cluster string, now time.Time) *desiredSet {
	d.mu.Lock()
	defer d.mu.Unlock()
	set := d.sets[cluster]
	if set != nil {
		set.renewed = now
	}
	return set
}

// visibleTo returns the sets that a caller may see, sorted by cluster. partial means that sets may be missing. changed is
// closed at the next change.
func (d *desiredSets) visibleTo(who caller, now time.Time) (sets []*desiredSet, partial bool, changed <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !who.seesAllClusters() {
		if set := d.sets[who.id.Cluster]; set != nil {
			sets = append(sets, set)
		}
		return sets, false, d.changed
	}
	for _, cluster := range slices.Sorted(maps.Keys(d.sets)) {
		sets = append(sets, d.sets[cluster])
	}
	// A tracker loses all sets when it restarts, and a controller that is down cannot send its set again. So the list
	// counts as incomplete until keepDesired has passed since the first write.
	return sets, who.known && now.Before(d.firstWrite.Add(keepDesired)), d.changed
}

// withChoices returns the sets that contain models whose nodes the tracker chooses.
func (d *desiredSets) withChoices() (sets []*desiredSet, changed <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, set := range d.sets {
		if len(set.choices) > 0 {
			sets = append(sets, set)
		}
	}
	return sets, d.changed
}

// listedNodes returns how many nodes may preload a model.
func (d *desiredSets) listedNodes() (nodes int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, set := range d.sets {
		nodes += len(set.byNode)
	}
	return nodes
}

// setChosen changes the chosen nodes of a set, unless the set was replaced in the meantime.
func (d *desiredSets) setChosen(set *desiredSet, chosen map[int]map[string]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sets[set.cluster] != set {
		return
	}
	next := *set
	next.chosen = chosen
	d.sets[set.cluster] = &next
	d.wakeLongPolls()
}

// replace replaces the set of a cluster. changed is false if the new set equals the old one: controllers write their set
// repeatedly, and only a change may wake the long polls. The error means that there are too many clusters.
func (d *desiredSets) replace(set *desiredSet, now time.Time) (changed bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.firstWrite.IsZero() {
		d.firstWrite = now
	}
	old := d.sets[set.cluster]
	switch {
	case old != nil && old.equals(set):
		old.renewed = now
		return false, nil
	case old == nil && len(d.sets) >= maxClusters:
		return false, refuse(http.StatusServiceUnavailable, "%d clusters have a desired set already, the tracker's limit: run a second tracker", len(d.sets))
	}
	set.renewed = now
	if old != nil {
		set.keepChosen(old)
		if set.imagesHash == old.imagesHash {
			set.images = old.images // Server.viewBases would keep a copy for each change
		}
	}
	d.sets[set.cluster] = set
	d.wakeLongPolls()
	return true, nil
}

// wakeLongPolls wakes all callers that wait for a change. The caller holds d.mu.
func (d *desiredSets) wakeLongPolls() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// expire removes the sets of clusters whose controllers have not called since `before`. It returns how many models remain. A
// set without a cluster never expires, because a person wrote it and does not repeat it.
func (d *desiredSets) expire(before time.Time) (models int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for cluster, set := range d.sets {
		if cluster != "" && set.renewed.Before(before) {
			delete(d.sets, cluster)
			d.wakeLongPolls()
			continue
		}
		models += len(set.models)
	}
	return models
}

// equals ignores the chosen nodes.
func (d *desiredSet) equals(other *desiredSet) bool {
	return maps.EqualFunc(d.podImages, other.podImages, slices.Equal) &&
		slices.Equal(d.registries, other.registries) &&
		slices.EqualFunc(d.excess, other.excess, wire.DesiredModel.Equal) &&
		slices.EqualFunc(d.unfinished.models, other.unfinished.models, wire.DesiredModel.Equal) &&
		slices.EqualFunc(d.models, other.models, wire.DesiredModel.Equal)
}
