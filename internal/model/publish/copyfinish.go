package publish

import (
	"context"
	"slices"
	"sync"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
)

// copyEnd writes the manifests and tags of a Copy. Each step costs a round trip, so steps overlap where they can. The
// image appears only after its blobs were checked. Its tag is written only after its signatures.
type copyEnd struct {
	*copier
	cfg   CopyConfig
	graph *imageGraph

	absent    func() []bool // the result of findAbsent
	tags      imageTags
	onlyRoot  bool // all other manifests are written
	manifests tally
	modelPack ocispec.Descriptor
}

// prepare implements imageParts.prepare. If nothing refers to a new image, its tag can write it.
func (e *copyEnd) prepare(ctx context.Context) (err error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	hasModelPack := e.graph.modelPack.Raw != nil
	asking.Go(func() { e.tags = e.dest.lookUpTags(ctx, e.cfg.ToTag, hasModelPack) })

	all, absent := e.graph.manifests, e.absent()
	root := slices.IndexFunc(all, func(m model.Document) bool { return m.Desc.Digest == e.graph.root.Desc.Digest })
	e.onlyRoot = absent[root] && len(e.graph.signatures) == 0 && !slices.ContainsFunc(all, hasSubject)
	if !e.onlyRoot {
		return nil
	}
	defer clear(absent) // for another round
	others := *e.graph
	others.manifests = slices.Concat(all[:root], all[root+1:])
	e.manifests, err = e.pushManifests(ctx, &others, slices.Concat(absent[:root], absent[root+1:]), e.cfg.ToTag, e.cfg.mayLoseSignatures)
	e.graph.modelPack = others.modelPack
	e.manifests.sent += all[root].Desc.Size
	return err
}

func hasSubject(m model.Document) bool {
	subject, _ := subjectOf(m) // readGraph has parsed it
	return subject.Digest != ""
}

// finish implements imageParts.finish.
func (e *copyEnd) finish(ctx context.Context) (err error) {
	if err := e.checkTarget(ctx, e.cfg, e.graph); err != nil { // the tag may be new
		return err
	}
	if isTagged := e.tags.image.names == e.graph.root.Desc.Digest; !e.onlyRoot || isTagged {
		e.manifests, err = e.pushManifests(ctx, e.graph, e.absent(), e.cfg.ToTag, e.cfg.mayLoseSignatures)
		clear(e.absent()) // for another round
		if err == nil {
			err = e.checkListed(ctx, e.cfg, e.graph)
		}
		if err != nil {
			return err
		}
	}
	e.modelPack, err = e.dest.writeTags(ctx, e.graph.root, e.graph.modelPack, e.tags)
	return err
}
