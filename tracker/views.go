package tracker

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

// view is what one caller may see of the desired sets. It only points to the models, because each
// change of a set makes a view for every long poll, and few of them differ from the one before.
type view struct {
	viewHashes
	models, unfinished []*wire.DesiredModel
	// rest has the fields of the reply that are always sent.
	rest wire.DesiredReply
}

// viewHashes are enough to find the changes since a view.
type viewHashes struct {
	revision                      string
	modelHashes, unfinishedHashes []delta.Hash
	images                        []string
}

// shownModel is a model without the fields that some kind of caller must not see.
type shownModel struct {
	model wire.DesiredModel
	hash  delta.Hash
}

func show(m wire.DesiredModel) *shownModel { return &shownModel{m, delta.HashOf(&m)} }

func (v *view) add(models, unfinished []*shownModel) {
	for _, m := range models {
		v.models, v.modelHashes = append(v.models, &m.model), append(v.modelHashes, m.hash)
	}
	for _, m := range unfinished {
		v.unfinished = append(v.unfinished, &m.model)
		v.unfinishedHashes = append(v.unfinishedHashes, m.hash)
	}
}

// setRevision hashes the view. images is the hash of v.images.
func (v *view) setRevision(images delta.Hash) {
	sum := sha256.New()
	others := []delta.Hash{images, delta.HashOf(&v.rest)}
	for _, list := range [][]delta.Hash{v.modelHashes, others, v.unfinishedHashes} {
		for i := range list {
			sum.Write(list[i][:])
		}
	}
	v.revision = hex.EncodeToString(sum.Sum(nil)[:16])
}

// newView returns the models of one node, or everything if node is "".
func newView(sets []*desiredSet, node string, who caller) *view {
	v := &view{rest: wire.DesiredReply{Registries: map[string][]string{}}}
	for _, set := range sets {
		if node != "" {
			v.add(set.nodeView(node), set.unfinished.nodeView(node))
			continue
		}
		v.add(set.wholeView(who), set.unfinished.wholeView(who))
		v.rest.Registries[set.cluster] = set.registries
	}
	var images delta.Hash
	if node != "" && len(sets) == 1 { // a node sees only its own cluster
		v.images, images = sets[0].images, sets[0].imagesHash
		v.rest.PodImages = sets[0].podImages[node]
	}
	v.setRevision(images)
	return v
}

// reply returns the changes since the known view with this revision, or else the whole view.
func (v *view) reply(revision string, known ...viewHashes) delta.Reply {
	reply := delta.Reply{DesiredReply: v.rest}
	reply.Revision = v.revision
	known = append([]viewHashes{v.viewHashes}, known...)
	i := slices.IndexFunc(known, func(h viewHashes) bool { return h.revision == revision })
	if i < 0 || revision == "" {
		reply.Models, reply.Unfinished = copyModels(v.models), copyModels(v.unfinished)
		reply.Images = v.images
		return reply
	}
	diff := func(base, next []delta.Hash, all []*wire.DesiredModel) delta.Edits[wire.DesiredModel] {
		return delta.DiffFunc(base, next, func(k int) wire.DesiredModel { return *all[k] })
	}
	reply.Changes = &delta.ReplyChanges{
		Models:     diff(known[i].modelHashes, v.modelHashes, v.models),
		Unfinished: diff(known[i].unfinishedHashes, v.unfinishedHashes, v.unfinished),
		Images:     delta.Diff(known[i].images, v.images),
	}
	return reply
}

func copyModels(all []*wire.DesiredModel) []wire.DesiredModel {
	models := make([]wire.DesiredModel, len(all))
	for i, m := range all {
		models[i] = *m
	}
	return models
}

// nodeView returns the models that a node should have, without logins, sources and lists of nodes.
func (d *desiredSet) nodeView(node string) []*shownModel {
	awaited := d.requested[node]
	indexes := append(d.modelsFor(node), awaited...)
	slices.Sort(indexes)
	var models []*shownModel
	for _, i := range slices.Compact(indexes) {
		shown := d.forNodes[i]()
		if slices.Contains(awaited, i) {
			m := shown.model
			m.Awaited = true
			shown = show(m)
		}
		models = append(models, shown)
	}
	return models
}

func showToNodes(m wire.DesiredModel) *shownModel {
	m.Login, m.ImageLogins, m.Awaited, m.Source = nil, nil, false, ""
	return show(withoutNodes(m))
}

// wholeView returns all models. Only mirrors see logins. Mirrors do not see lists of nodes, which can be long and
// change often.
func (d *desiredSet) wholeView(who caller) []*shownModel {
	models := make([]*shownModel, len(d.models))
	for i, m := range d.models {
		if !who.seesLogins() {
			m.Login, m.ImageLogins = nil, nil
		}
		if who.id.Role == certs.Mirror {
			models[i] = d.forMirrors[i]()
		} else {
			models[i] = show(m)
		}
	}
	return models
}

func withoutNodes(m wire.DesiredModel) wire.DesiredModel {
	m.Nodes, m.Requested, m.AllNodes, m.NodeCount, m.Paused = nil, nil, false, 0, false
	m.Namespace, m.ObjectName, m.Labels = "", "", nil // see getSelection
	m.Created, m.ObjectCreated = 0, 0
	return m
}
