package tracker

import (
	"cmp"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// maxDesired is the maximum size of a desired set in bytes. It is enough for 200 models with 5,000 named nodes each, at 60
	// bytes for each name.
	maxDesired = 64 << 20
	// maxModels is the maximum number of models in a desired set. Each node may get all of them.
	maxModels = 10_000
	// maxRegistries is the maximum number of registries in a desired set. Clusters typically use only a few.
	maxRegistries = 1000
	// maxReference is the maximum length of an image reference. Registries allow much less.
	maxReference = 1024
	// maxClusters is the maximum number of desired sets.
	maxClusters = 1000
)

// desiredSets contains the desired set of each cluster whose controller has written one.
type desiredSets struct {
	mu         sync.Mutex
	sets       map[string]*desiredSet // by cluster
	firstWrite time.Time
	changed    chan struct{} // closed and replaced at each change, to wake long polls
}

// desiredSet is the desired set of one cluster. Only the field renewed ever changes. desiredSets.mu protects it.
type desiredSet struct {
	cluster    string
	registries []string                // sorted
	images     []string                // the wire.ImageID of each model
	models     []wire.DesiredModel     // sorted by name; the maps and lists below contain indexes into it
	forAll     []int                   // models that all nodes preload
	byNode     map[string][]int        // models that list the node
	requested  map[string][]int        // models that list the node as requested
	byImage    map[string][]int        // models by their wire.ImageID
	chosen     map[int]map[string]bool // for models that need a choice: the nodes that preload them (preload.go)
	podImages  map[string][]string     // see wire.Desired
	unfinished *desiredSet             // has wire.Desired.Unfinished as its models; nil in that set itself
	renewed    time.Time               // when the controller last called
}

// newDesiredSet validates and sorts a desired set, so that its revision does not depend on the order in which the controller
// lists the models. It modifies msg.
func newDesiredSet(cluster string, msg wire.Desired) (*desiredSet, error) {
	d, err := indexDesired(cluster, msg)
	if err != nil {
		return nil, err
	}
	d.unfinished, err = indexDesired(cluster, wire.Desired{Models: msg.Unfinished})
	return d, err
}

// indexDesired is newDesiredSet without the unfinished models.
func indexDesired(cluster string, msg wire.Desired) (*desiredSet, error) {
	models := msg.Models
	if len(models) > maxModels {
		return nil, refuse(http.StatusBadRequest, "desired set has %d models: send at most %d", len(models), maxModels)
	}
	if len(msg.Registries) > maxRegistries {
		return nil, refuse(http.StatusBadRequest, "desired set has %d registries: send at most %d", len(msg.Registries), maxRegistries)
	}
	for _, name := range msg.Registries {
		if err := checkName("a registry's name", name); err != nil {
			return nil, err
		}
	}
	for _, references := range msg.PodImages {
		if err := checkImages(references); err != nil {
			return nil, err
		}
	}
	slices.Sort(msg.Registries)
	slices.SortFunc(models, func(a, b wire.DesiredModel) int { return cmp.Compare(a.Name, b.Name) })
	d := &desiredSet{cluster: cluster, registries: slices.Compact(msg.Registries), models: models, byNode: map[string][]int{}}
	d.requested, d.byImage = map[string][]int{}, map[string][]int{}
	d.podImages = msg.PodImages
	for i := range models {
		m := &models[i]
		if err := checkModel(m); err != nil {
			return nil, err
		}
		if i > 0 && m.Name == models[i-1].Name {
			return nil, refuse(http.StatusBadRequest, "model %q is twice in the desired set: name the nodes of both in one", m.Name)
		}
		m.Cluster = cluster
		id := wire.ImageID(m.Reference)
		d.images, d.byImage[id] = append(d.images, id), append(d.byImage[id], i)
		m.Requested = slices.Compact(slices.Sorted(slices.Values(m.Requested)))
		for _, n := range m.Requested {
			d.requested[n] = append(d.requested[n], i)
		}
		if m.AllNodes {
			m.Nodes = nil
			d.forAll = append(d.forAll, i)
		}
		if len(m.Nodes) == 0 {
			m.Nodes = nil // so that an empty list equals a missing one
		}
		slices.Sort(m.Nodes)
		m.Nodes = slices.Compact(m.Nodes)
		for _, n := range m.Nodes {
			d.byNode[n] = append(d.byNode[n], i)
		}
	}
	return d, nil
}

func checkModel(m *wire.DesiredModel) error {
	if err := checkName("a model's name", m.Name); err != nil {
		return err
	}
	if m.Reference == "" {
		return refuse(http.StatusBadRequest, "model %q has no reference: give registry/repository:tag or @digest", m.Name)
	}
	if m.Tier != "" && m.Tier != wire.TierDisk && m.Tier != wire.TierMemory {
		return refuse(http.StatusBadRequest, "model %q has the tier %.100q: want %s or %s", m.Name, m.Tier, wire.TierDisk, wire.TierMemory)
	}
	if err := checkText("a model's reference", m.Reference, maxReference); err != nil {
		return err
	}
	if m.NodeCount < 0 {
		return refuse(http.StatusBadRequest, "model %q has nodeCount %d: it must not be negative", m.Name, m.NodeCount)
	}
	if needsChoice(*m) && m.AllNodes {
		return refuse(http.StatusBadRequest, "model %q has allNodes together with nodeCount or paused: list the nodes instead of allNodes", m.Name)
	}
	for _, n := range slices.Concat(m.Nodes, m.Requested) {
		if err := checkName("a node's name", n); err != nil {
			return err
		}
	}
	return checkImages(m.Images)
}

// needsChoice reports whether the tracker chooses the nodes that preload a model.
func needsChoice(m wire.DesiredModel) bool { return m.NodeCount > 0 || m.Paused }

func (d *desiredSet) hasChoices() bool { return slices.ContainsFunc(d.models, needsChoice) }

// isUndecided reports whether the nodes of some model still have to be chosen.
func (d *desiredSet) isUndecided() bool {
	for i := range d.models {
		if needsChoice(d.models[i]) && d.chosen[i] == nil {
			return true
		}
	}
	return false
}

// find returns the index of the model with this name.
func (d *desiredSet) find(name string) (int, bool) {
	return slices.BinarySearchFunc(d.models, name, func(m wire.DesiredModel, name string) int { return cmp.Compare(m.Name, name) })
}

// modelsFor returns the indexes of the models that a node preloads.
func (d *desiredSet) modelsFor(node string) []int {
	indexes := slices.Clone(d.forAll)
	for _, i := range d.byNode[node] {
		if !needsChoice(d.models[i]) || d.chosen[i][node] {
			indexes = append(indexes, i)
		}
	}
	slices.Sort(indexes)
	return indexes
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
func (d *desiredSets) withChoices() (sets []*desiredSet) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, set := range d.sets {
		if set.hasChoices() {
			sets = append(sets, set)
		}
	}
	return sets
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
	case old != nil && reflect.DeepEqual(old.models, set.models) && slices.Equal(old.registries, set.registries) &&
		maps.EqualFunc(old.podImages, set.podImages, slices.Equal) &&
		reflect.DeepEqual(old.unfinished.models, set.unfinished.models):
		old.renewed = now
		return false, nil
	case old == nil && len(d.sets) >= maxClusters:
		return false, refuse(http.StatusServiceUnavailable, "%d clusters have a desired set already, the tracker's limit: run a second tracker", len(d.sets))
	}
	set.renewed = now
	if old != nil {
		set.keepChosen(old)
	}
	d.sets[set.cluster] = set
	d.wakeLongPolls()
	return true, nil
}

// keepChosen takes the chosen nodes from the old set, for all models whose reference has not changed. A model that was
// unfinished begins with the nodes that have its first layers.
func (d *desiredSet) keepChosen(old *desiredSet) {
	d.chosen = map[int]map[string]bool{}
	for _, m := range old.unfinished.models {
		if k, ok := d.find(m.Name); ok && d.models[k].NodeCount > 0 && len(m.Nodes) > 0 {
			d.chosen[k] = map[string]bool{}
			for _, node := range m.Nodes {
				d.chosen[k][node] = true
			}
		}
	}
	for i, nodes := range old.chosen {
		k, ok := d.find(old.models[i].Name)
		if ok && d.models[k].Reference == old.models[i].Reference && needsChoice(d.models[k]) {
			d.chosen[k] = nodes
		}
	}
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
