package tracker

import (
	"cmp"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// maxDesired is the maximum size of a desired set in bytes. It is enough for 100,000 models, or for
	// 200 different lists of 5,000 nodes.
	maxDesired = 64 << 20
	// maxDesiredItems is the same limit for a set that grows by changes.
	maxDesiredItems = maxDesired / 32
	// maxRegistries is the maximum number of registries in a desired set. Clusters typically use only a few.
	maxRegistries = 1000
	// maxReference is the maximum length of an image reference. Registries allow much less.
	maxReference = 1024
	// maxClusters is the maximum number of desired sets.
	maxClusters = 1000
)

// desiredSet is the desired set of one cluster. Only the field renewed ever changes. desiredSets.mu protects it.
type desiredSet struct {
	cluster    string
	registries []string            // sorted
	images     []string            // the wire.ImageID of each model
	models     []wire.DesiredModel // sorted by name; the maps and lists below contain indexes into it
	forAll     []int               // models that all nodes preload
	byName     map[string]int
	byNode     map[string][]*nodeList  // the lists that have the node
	choices    []int                   // models that need a choice
	requested  map[string][]int        // models that list the node as requested
	byImage    map[string][]int        // models by their wire.ImageID
	chosen     map[int]map[string]bool // for models that need a choice: the nodes that preload them (preload.go)
	podImages  map[string][]string     // see wire.Desired
	unfinished *desiredSet             // has wire.Desired.Unfinished as its models; nil in that set itself
	renewed    time.Time               // when the controller last called

	sent *delta.Set // what the controller has sent, as long as a model has a Lookup (lookups.go)

	excess     []wire.DesiredModel // the models beyond Config.MaxModels
	imagesHash delta.Hash
	// These return each model as nodes and mirrors see it. It is made once, if anybody asks.
	forNodes, forMirrors []func() *shownModel
	selections           *selections
}

// nodeList is a sorted list of nodes, and the indexes of the models that have it.
type nodeList struct {
	nodes  []string
	models []int
}

// newDesiredSet validates and sorts a desired set, so that its revision does not depend on the order in which the controller
// lists the models. It takes at most `limit` models. old is the previous set, or nil.
func newDesiredSet(cluster string, msg delta.Set, limit int, old *desiredSet) (*desiredSet, error) {
	if len(msg.Registries) > maxRegistries {
		return nil, refuse(http.StatusBadRequest, "desired set has %d registries: send at most %d", len(msg.Registries), maxRegistries)
	}
	if err := checkNames("a registry's name", msg.Registries); err != nil {
		return nil, err
	}
	models, excess := limitModels(msg.Models, limit, old)
	d, err := indexModels(cluster, models, msg.Lists)
	if err != nil {
		return nil, err
	}
	for _, m := range excess {
		if err := checkModel(&m.DesiredModel); err != nil {
			return nil, err
		}
		d.excess = append(d.excess, m.DesiredModel)
	}
	if slices.ContainsFunc(models, func(m delta.Model) bool { return m.Lookup != "" }) {
		d.sent = &msg
	}
	d.registries, d.podImages = sortedSet(msg.Registries), map[string][]string{}
	for _, pods := range msg.PodImages {
		if err := checkImages(pods.Images); err != nil {
			return nil, err
		}
		d.podImages[pods.Node] = pods.Images
	}
	d.unfinished, err = indexModels(cluster, msg.Unfinished[:min(len(msg.Unfinished), limit)], msg.Lists)
	return d, err
}

// limitModels prefers the models of the old set, so that a new model displaces none. Then it prefers
// older ones, so that a restarted tracker takes the same.
func limitModels(all []delta.Model, limit int, old *desiredSet) (taken, excess []delta.Model) {
	if len(all) <= limit {
		return all, nil
	}
	old = cmp.Or(old, &desiredSet{})
	all = slices.SortedFunc(slices.Values(all), func(a, b delta.Model) int {
		_, hadA := old.find(a.Name)
		_, hadB := old.find(b.Name)
		return cmp.Or(compareBool(hadB, hadA), cmp.Compare(a.Created, b.Created), cmp.Compare(a.Name, b.Name))
	})
	return all[:limit], all[limit:]
}

// indexModels returns a set that has only models.
func indexModels(cluster string, models []delta.Model, nodes map[string][]string) (*desiredSet, error) {
	models = slices.Clone(models)
	slices.SortFunc(models, func(a, b delta.Model) int { return cmp.Compare(a.Name, b.Name) })
	d := &desiredSet{
		cluster: cluster, models: make([]wire.DesiredModel, len(models)),
		byName: map[string]int{}, byImage: map[string][]int{},
		byNode: map[string][]*nodeList{}, requested: map[string][]int{},
		selections: &selections{views: map[delta.Hash]*view{}},
	}
	lists := map[string]*nodeList{}
	for i, m := range models {
		if m.AllNodes {
			m.List = ""
		}
		if lists[m.List] == nil {
			lists[m.List] = &nodeList{nodes: sortedSet(nodes[m.List])}
		}
		list := lists[m.List]
		list.models = append(list.models, i)
		m.Cluster, m.Nodes, m.Requested = cluster, list.nodes, sortedSet(m.Requested)
		d.models[i] = m.DesiredModel
		if err := d.indexModel(i); err != nil {
			return nil, err
		}
	}
	for _, list := range lists {
		if err := checkNames("a node's name", list.nodes); err != nil {
			return nil, err
		}
		for _, n := range list.nodes {
			d.byNode[n] = append(d.byNode[n], list)
		}
	}
	d.imagesHash = delta.HashOf(d.images)
	return d, nil
}

// indexModel checks the next model, and adds it to everything except byNode.
func (d *desiredSet) indexModel(i int) error {
	m := &d.models[i]
	if err := checkModel(m); err != nil {
		return err
	}
	if _, twice := d.byName[m.Name]; twice {
		return refuse(http.StatusBadRequest, "model %q is twice in the desired set: name the nodes of both in one", m.Name)
	}
	d.byName[m.Name] = i
	id := wire.ImageID(m.Reference)
	d.images, d.byImage[id] = append(d.images, id), append(d.byImage[id], i)
	for _, n := range m.Requested {
		d.requested[n] = append(d.requested[n], i)
	}
	if m.AllNodes {
		d.forAll = append(d.forAll, i)
	}
	if needsChoice(m) {
		d.choices = append(d.choices, i)
	}
	d.forNodes = append(d.forNodes, sync.OnceValue(func() *shownModel { return showToNodes(*m) }))
	d.forMirrors = append(d.forMirrors, sync.OnceValue(func() *shownModel {
		return show(withoutNodes(*m))
	}))
	return nil
}

// sortedSet returns each of the names once, or nil if there are none.
func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

func checkNames(what string, names []string) error {
	for _, name := range names {
		if err := checkName(what, name); err != nil {
			return err
		}
	}
	return nil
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
	if m.Digest != "" && digests.Check(digest.Digest(m.Digest)) != nil {
		return refuse(http.StatusBadRequest, "model %q has the digest %.100q: want sha256: and 64 digits", m.Name, m.Digest)
	}
	if m.NodeCount < 0 {
		return refuse(http.StatusBadRequest, "model %q has nodeCount %d: it must not be negative", m.Name, m.NodeCount)
	}
	if needsChoice(m) && m.AllNodes {
		return refuse(http.StatusBadRequest, "model %q has allNodes together with nodeCount or paused: list the nodes instead of allNodes", m.Name)
	}
	return cmp.Or(checkText("lookup", m.Lookup, maxLabel), checkText("source", m.Source, maxLabel),
		checkNames("a node's name", m.Requested), checkImages(m.Images))
}

// needsChoice reports whether the tracker chooses the nodes that preload a model.
func needsChoice(m *wire.DesiredModel) bool { return m.NodeCount > 0 || m.Paused }

// isUndecided reports whether the nodes of some model still have to be chosen.
func (d *desiredSet) isUndecided() bool { return len(d.chosen) < len(d.choices) }

// find returns the index of the model with this name.
func (d *desiredSet) find(name string) (int, bool) {
	i, ok := d.byName[name]
	return i, ok
}

// modelsFor returns the indexes of the models that a node preloads.
func (d *desiredSet) modelsFor(node string) []int {
	indexes := slices.Clone(d.forAll)
	for _, list := range d.byNode[node] {
		for _, i := range list.models {
			if !needsChoice(&d.models[i]) || d.chosen[i][node] {
				indexes = append(indexes, i)
			}
		}
	}
	slices.Sort(indexes)
	return indexes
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
		if ok && d.models[k].Reference == old.models[i].Reference && needsChoice(&d.models[k]) {
			d.chosen[k] = nodes
		}
	}
}
