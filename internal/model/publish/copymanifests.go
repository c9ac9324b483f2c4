package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

// parallelManifests is how many requests for manifests run at once. With a distant registry, they would otherwise take
// longer than a gigabyte of layers.
const parallelManifests = 8

// findAbsent returns for each manifest whether To has said that it lacks it.
func (c *copier) findAbsent(ctx context.Context, manifests []model.Document) []bool {
	absent := make([]bool, len(manifests))
	_ = concurrent.Times(ctx, len(manifests), parallelManifests, func(ctx context.Context, i int) error { // pushManifests asks again
		there, err := c.to.Exists(ctx, manifests[i].Desc)
		absent[i] = !there && err == nil
		return err
	})
	return absent
}

// pushManifests pushes each manifest after those that it refers to, and tags the signatures. If To
// refuses the ModelPack manifest, it clears graph.modelPack. absent is an earlier result of findAbsent:
// a needless push does no harm, but a manifest that To had may have expired since. tag is "" if
// only signatures are copied. refused gets the refusal of a signature, and returns nil to go on without it.
func (c *copier) pushManifests(
	ctx context.Context, graph *imageGraph, absent []bool, tag string, refused func(error) error,
) (t tally, err error) {
	all, modelPack := graph.manifests, graph.modelPack.Desc.Digest
	there, tallies := make([]bool, len(all)), make([]tally, len(all))
	if err := concurrent.Times(ctx, len(all), parallelManifests, func(ctx context.Context, i int) (err error) {
		if !absent[i] {
			there[i], err = c.dest.Exists(ctx, all[i].Desc)
		}
		return err
	}); err != nil {
		return t, err
	}
	listed := make(map[digest.Digest][]ocispec.Descriptor) // the referrers that To has, by subject
	push := func(ctx context.Context, i int) (err error) {
		m := all[i]
		if there[i] && c.isListed(ctx, m, listed) {
			tallies[i].present = m.Desc.Size
			return nil
		}
		err = c.dest.Push(ctx, m.Desc, bytes.NewReader(m.Raw))
		switch {
		case err == nil:
			tallies[i].sent = m.Desc.Size
		case m.Desc.Digest == modelPack && c.dest.doWithoutModelPack(err, tag):
			graph.modelPack, err = model.Document{}, nil
		case m.Desc.Digest != graph.root.Desc.Digest && refusesReferrer(err, m):
			return refused(err)
		}
		return err
	}
	for _, wave := range inWaves(ctx, all) {
		if err := concurrent.Times(ctx, len(wave), parallelManifests, func(ctx context.Context, k int) error { return push(ctx, wave[k]) }); err != nil {
			return t, err
		}
	}
	for _, one := range tallies {
		t.sent, t.present = t.sent+one.sent, t.present+one.present
	}
	for name, signature := range graph.signatures {
		err := c.tagSignature(ctx, name, signature)
		if errors.Is(err, errUnreadTag) {
			err = refused(err)
		}
		if err != nil {
			return t, err
		}
	}
	return t, nil
}

// checkListed returns ErrLostSignatures if To has taken a referrer, but does not list it. Nobody would find it.
func (c *copier) checkListed(ctx context.Context, cfg CopyConfig, graph *imageGraph) error {
	if cfg.AllowLostSignatures || cfg.staysInRepository() {
		return nil
	}
	bySubject := map[digest.Digest][]ocispec.Descriptor{}
	for _, m := range graph.manifests {
		if subject, _ := subjectOf(m); subject.Digest != "" && m.Desc.Digest != graph.root.Desc.Digest {
			bySubject[subject.Digest] = append(bySubject[subject.Digest], m.Desc)
		}
	}
	for subject, referrers := range bySubject {
		listed, err := c.awaitReferrers(ctx, subject, referrers)
		if err == nil && !listed {
			err = fmt.Errorf("%s has taken the referrers of %s, but does not list them all", c.to.Name(), subject)
		}
		if err != nil {
			return cfg.mayLoseSignatures(err)
		}
	}
	return nil
}

// awaitReferrers reports whether To lists referrers that were just pushed.
func (c *copier) awaitReferrers(ctx context.Context, subject digest.Digest, referrers []ocispec.Descriptor) (bool, error) {
	return c.to.AwaitListed(ctx, func() (bool, error) {
		theirs, err := c.to.ListReferrers(ctx, ocispec.Descriptor{Digest: subject}, maxGraph)
		return len(sigformat.Missing(theirs, referrers)) == 0, err
	})
}

// refusesReferrer reports whether m is a referrer, and err says that a registry does not take or list it.
func refusesReferrer(err error, m model.Document) bool {
	subject, _ := subjectOf(m) // readGraph has parsed it
	class := registry.Classify(err)
	answer, ok := errors.AsType[*errcode.ErrorResponse](err)
	deniesList := class == registry.Denied && ok && answer.Method != http.MethodPut // a login can allow a write
	return subject.Digest != "" && (class == registry.Rejected || deniesList)
}

// inWaves groups the indexes of the manifests of an imageGraph. Those of a wave refer only to earlier waves. A wave has
// at most one referrer, because referrers may have to update the same list.
func inWaves(ctx context.Context, manifests []model.Document) (waves [][]int) {
	after := map[digest.Digest]int{} // the first wave that can refer to a manifest
	var afterReferrer int
	for i, m := range manifests {
		children, _ := successors(ctx, m) // readGraph has parsed it
		subject, _ := subjectOf(m)
		var wave int
		for _, child := range append(children, subject) {
			wave = max(wave, after[child.Digest])
		}
		if subject.Digest != "" {
			wave = max(wave, afterReferrer)
			afterReferrer = wave + 1
		}
		after[m.Desc.Digest] = wave + 1
		if wave == len(waves) {
			waves = append(waves, nil)
		}
		waves[wave] = append(waves[wave], i)
	}
	return waves
}

// isListed reports whether To lists m as a referrer of its subject, or m has no subject. Registries
// without the referrers API list referrers under a special tag. oras-go writes this tag after the
// manifest, so an interrupted Copy may have left it out. known has the lists that were read
// already.
func (c *copier) isListed(ctx context.Context, m model.Document, known map[digest.Digest][]ocispec.Descriptor) bool {
	subject, _ := subjectOf(m) // readGraph has parsed it
	if subject.Digest == "" {
		return true
	}
	list, asked := known[subject.Digest]
	if !asked {
		list, _ = c.to.ListReferrers(ctx, subject, maxGraph) // without a list, m is pushed again
		known[subject.Digest] = list
	}
	return slices.ContainsFunc(list, func(r ocispec.Descriptor) bool { return r.Digest == m.Desc.Digest })
}
