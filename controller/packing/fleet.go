package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// This file has what is special about packing into the fleet's registry (ADR 40).

// probeSuffix makes the tag for fleetregistry.CheckPrivate from that of the image.
const probeSuffix = "-probe"

// packOnce is publish.Pack. In the fleet's registry, it takes a public model from an image that has
// it already, or waits for the cluster that is reading it.
func (p *Packer) packOnce(
	ctx context.Context, t Task, cfg publish.PackConfig, progress *layerProgress,
) (*publish.PackResult, error) {
	name := p.boardOf(t)
	if name == "" {
		return publish.Pack(ctx, cfg)
	}
	if err := p.checkPublic(ctx, t, cfg); err != nil {
		if sources.SecretName(t.Source) == "" && t.Expect == "" {
			return nil, err
		}
		if p.Log != nil {
			p.Log.Info("a model is not shared, because it cannot be read without a login",
				"image", t.To.Reference(), "error", err)
		}
		if err := p.checkPrivate(ctx, t); err != nil {
			return nil, err
		}
		return publish.Pack(ctx, cfg)
	}
	repo, err := p.Registries.OpenInFleet(ctx, name)
	if err != nil {
		return nil, err
	}
	defer repo.Close()
	rules := publish.RulesToRecord(cfg.Source, t.Rules)
	content := fmt.Sprint(rules, " ", progress.current().Revision, " ", sources.Revision(nil, cfg.Files))
	board := fleetregistry.Board{Repo: repo, Author: t.To.Reference(), Content: content}
	packed, err := p.packPublic(ctx, board, cfg, progress)
	if err != nil {
		_ = board.EndTurn(ctx) // otherwise it expires. After ctx has ended, the next controller has it
		return nil, err
	}
	if err := board.Offer(ctx, t.To.Repository+"@"+packed.Image.Digest().String()); err != nil {
		// The image is complete. Without the notes, another cluster only reads the source again.
		progress.warn(fmt.Sprintf("the notes for other clusters in %s are not up to date: %v", name, err))
		_ = board.EndTurn(ctx) // as above
	}
	return packed, nil
}

func (p *Packer) packPublic(
	ctx context.Context, board fleetregistry.Board, cfg publish.PackConfig, progress *layerProgress,
) (*publish.PackResult, error) {
	var ofFleet publish.Lenders
	accept := func(image string) bool {
		lender, ok := p.openInFleet(ctx, image)
		if ok {
			ofFleet = publish.Lenders{lender}
		}
		return ok
	}
	turn, err := board.Await(ctx, accept, func() {
		progress.waitFor("another cluster or namespace is reading the model from its source")
	})
	progress.waitFor("")
	defer ofFleet.Close()
	cfg.Lenders = slices.Concat(cfg.Lenders, ofFleet)
	if err != nil {
		return nil, err
	}
	if turn {
		defer board.KeepTurn(ctx)()
	}
	return publish.Pack(ctx, cfg)
}

// openInFleet opens the image REPOSITORY@DIGEST. It reports false if that cannot be read: it may have been freed.
func (p *Packer) openInFleet(ctx context.Context, offer string) (_ publish.Lender, ok bool) {
	name, d, _ := strings.Cut(offer, "@")
	repo, err := p.Registries.OpenInFleet(ctx, name)
	if err != nil {
		return publish.Lender{}, false
	}
	image, err := model.Resolve(ctx, repo, d)
	if err != nil {
		if p.Log != nil {
			p.Log.Info("an image with the same model cannot be read", "image", offer, "error", err)
		}
		repo.Close()
	}
	return publish.Lender{Repository: repo, Image: image}, err == nil
}

// boardOf returns the repository with the notes about a task's model. It is "" unless the model
// comes from the operator's endpoint of a model hub, and goes to the fleet's registry.
func (p *Packer) boardOf(t Task) string {
	fleet, source := p.Registries.Fleet, onModelHub(t.Source)
	if source == nil || !t.To.InFleetRegistry() {
		return ""
	}
	own, operators := "https://huggingface.co", fleet.HuggingFace
	if t.Source.ModelScope != nil {
		own, operators = "https://modelscope.cn", fleet.ModelScope
	}
	endpoint := modeluse.CleanEndpoint(cmp.Or(operators, own))
	if modeluse.CleanEndpoint(cmp.Or(string(source.Endpoint), own)) != endpoint {
		return ""
	}
	return fleet.BoardOf(endpoint, string(source.Model))
}

// onModelHub returns the part of s for either model hub, or nil.
func onModelHub(s *v1alpha1.ModelSource) *v1alpha1.HuggingFaceSource {
	return cmp.Or(s.HuggingFace, (*v1alpha1.HuggingFaceSource)(s.ModelScope))
}

// checkPublic returns an error unless the source sends a byte of each file without a login.
func (p *Packer) checkPublic(ctx context.Context, t Task, cfg publish.PackConfig) error {
	t.Source = t.Source.DeepCopy()
	sources.SetSecretName(t.Source, "")
	anonymous, err := p.openSource(ctx, t)
	if err != nil {
		return err
	}
	defer listing{source: anonymous}.close()
	revision := sources.Revision(cfg.Source, cfg.Files)
	if !record.IsCommit(revision) { // ModelScope does not always tell it
		revision = cmp.Or(string(onModelHub(t.Source).Revision), "master")
	}
	return probeAll(ctx, anonymous, revision, cfg.Files, nil)
}

// checkPrivate returns an error if every Pod could pull the image of a task.
func (p *Packer) checkPrivate(ctx context.Context, t Task) error {
	repo, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return err
	}
	defer repo.Close()
	anonymous, err := p.Registries.OpenInFleetAnonymously(ctx, t.To.Repository)
	if err != nil {
		return err
	}
	defer anonymous.Close()
	return fleetregistry.CheckPrivate(ctx, repo, anonymous, t.To.Tag+probeSuffix)
}

// FreeInFleet deletes the notes and tags that a task has left in the fleet's registry. That
// registry then collects the layers which no other cluster or namespace has.
func (p *Packer) FreeInFleet(ctx context.Context, t Task) error {
	repo, err := p.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return err
	}
	defer repo.Close()
	if name := p.boardOf(t); name != "" {
		notes, err := p.Registries.OpenInFleet(ctx, name)
		if err != nil {
			return err
		}
		defer notes.Close()
		board := fleetregistry.Board{Repo: notes, Author: t.To.Reference()}
		if err := board.Withdraw(ctx); err != nil {
			return err
		}
	}
	for _, suffix := range []string{"", model.ModelPackSuffix, probeSuffix} {
		err = errors.Join(err, fleetregistry.RemoveTag(ctx, repo, t.To.Tag+suffix))
	}
	return err
}
