package packing

import (
	"context"
	"errors"

	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

const errMostIsThere = relay.Unsuited("the registry has most of its files already")

// Draft describes the source of t after the checks of a packing, and returns its commit. It reads no weights.
// The error is a relay.Unsuited, or one that the packing would meet, too.
//
// Without asksRegistry, it does not matter what the registry has: that may be away, or nodes may be fetching the draft.
func (p *Packer) Draft(ctx context.Context, t Task, asksRegistry bool) (_ *relay.Draft, commit string, err error) {
	list := p.list
	if asksRegistry {
		list = p.listOrBorrow
	}
	l, err := list(ctx, t)
	if _, isLent := errors.AsType[*outage](err); isLent {
		return nil, "", errMostIsThere
	} else if err != nil {
		return nil, "", err
	}
	defer l.close() // closes only idle connections
	if err := t.checkSize(sizeOf(l.files)); err != nil {
		return nil, "", err
	}
	source, ok := l.source.(relay.Source)
	if !ok || !clientcache.IsCommit(l.revision) {
		return nil, "", relay.Unsuited("its source has not told its commit")
	}
	if err := relay.CheckFiles(l.files); err != nil {
		return nil, "", err
	}
	if asksRegistry {
		if err := p.checkMostIsMissing(ctx, t, l); err != nil {
			return nil, "", err
		}
	}
	if t.Source.AllowIncomplete {
		err = publish.CheckLogins(ctx, l.source, l.files)
	} else {
		_, err = publish.Check(ctx, l.source, l.files) // the packing reports the warnings
	}
	if err != nil {
		return nil, "", err
	}
	made, err := relay.NewDraft(ctx, draft.ID(string(p.Catalog.RepositoryOf(t.Source)), l.revision), source, l.files)
	return made, l.revision, err
}

// checkMostIsMissing returns errMostIsThere if the packing reuses most layers, as for a new revision of a model, or
// for a second namespace. Packing and fetching the rest then takes less time than a draft.
func (p *Packer) checkMostIsMissing(ctx context.Context, t Task, l listing) error {
	plan, err := publish.PlanLayers(l.files)
	if err != nil {
		return err
	}
	target, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return err
	}
	defer target.Close()
	layers, err := plan.FindReusable(ctx, target, t.To.Tag)
	if err != nil {
		return err
	}
	var reused int64
	for _, layer := range layers {
		reused += layer.Size
	}
	isLent, err := p.canBorrowMost(ctx, t, l)
	if isLent || reused > sizeOf(l.files)/2 {
		return errMostIsThere
	}
	return err
}
