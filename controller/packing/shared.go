package packing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/controller/internal/lending"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// This file gives a namespace the layers that the cluster has of the same commit (ADR 55). The source
// decides who may have them. outage.go says what happens while it cannot be asked.

const (
	// maxLenders is from how many different images a packing borrows.
	maxLenders = 8
	// parallelProbes is of how many files a byte is requested at once.
	parallelProbes = 16
)

// sharedAs returns "" unless a task reads the operator's model hub, and writes to a registry of all namespaces.
func (p *Packer) sharedAs(t Task) lending.Repository {
	if t.To.Host != builtin.Host && !t.To.InFleetRegistry() {
		return ""
	}
	return p.Catalog.RepositoryOf(t.Source)
}

func (t Task) place() lending.Place {
	return lending.Place{Namespace: t.Namespace, Host: t.To.Host, Repository: t.To.Repository, Tag: t.To.Tag}
}

// Offer lets other namespaces borrow the image of a task. If this hub has not packed it, they check its bytes.
func (p *Packer) Offer(ctx context.Context, t Task, commit string, image digest.Digest) error {
	if of := p.sharedAs(t); of != "" && record.IsCommit(commit) {
		return p.Catalog.Add(ctx, of, lending.Image{Place: t.place(), Digest: image, Commit: commit})
	}
	return nil
}

// EndOffers undoes Offer for all images of a task.
func (p *Packer) EndOffers(ctx context.Context, t Task) error {
	if of := p.sharedAs(t); of != "" {
		return p.Catalog.Remove(ctx, of, t.place())
	}
	return nil
}

// packShared packs a commit. It takes layers from the images that have them, and waits for a packing of the same files.
func (p *Packer) packShared(
	ctx context.Context, t Task, cfg publish.PackConfig, progress *layerProgress,
) (*publish.PackResult, error) {
	of, commit := p.sharedAs(t), progress.current().Revision
	if of == "" || !record.IsCommit(commit) {
		return p.packOnce(ctx, t, cfg, progress)
	}
	// This comes before any word about other namespaces.
	checkAccess := sync.OnceValue(func() error {
		if t.ReadableCommit == commit {
			return nil
		}
		return probeAll(ctx, cfg.Source, commit, cfg.Files, nil)
	})
	endTurn, err := p.Catalog.AwaitTurn(ctx, fmt.Sprint(of, commit, sources.Revision(nil, cfg.Files)), func() error {
		err := checkAccess()
		if err == nil {
			progress.waitFor("the same files are being packed already")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	defer endTurn()
	progress.waitFor("")
	images, err := p.Catalog.Images(ctx, of)
	if err != nil {
		return nil, err
	}
	cfg.Lenders = p.openLenders(ctx, t, images, commit)
	defer cfg.Lenders.Close()
	for i := range cfg.Lenders {
		cfg.Lenders[i].IsProven = cfg.Lenders[i].IsProven && !t.HashAll
	}
	if len(cfg.Lenders) > 0 {
		if err := checkAccess(); err != nil {
			return nil, err
		}
	}
	packed, err := p.packOnce(ctx, t, cfg, progress)
	if err != nil {
		return nil, err
	}
	image := lending.Image{Place: t.place(), Digest: packed.Image.Digest(), Commit: commit}
	if image.IsProven = hasListedChecksums(packed, cfg.Files) && p.areProven(ctx, t, packed.Unread, images); image.IsProven {
		image.Public = describePublic(ctx, t, cfg, commit, packed.Rules)
	}
	if err := p.Catalog.Add(ctx, of, image); err != nil && p.Log != nil { // the hub offers it later, without a proof
		p.Log.Warn("other namespaces do not learn of an image yet", "image", t.To.Reference(), "error", err)
	}
	return packed, nil
}

// openLenders returns those of the images that have a commit and still exist, the proven ones first. The caller closes them.
func (p *Packer) openLenders(ctx context.Context, t Task, images []lending.Image, commit string) (lenders publish.Lenders) {
	opened := map[digest.Digest]bool{}
	for _, proven := range []bool{true, false} {
		for _, image := range images {
			isOwn := image.Repository == t.To.Repository // the packing reuses its layers anyway
			if isOwn || image.IsProven != proven || image.Commit != commit || opened[image.Digest] || len(lenders) == maxLenders {
				continue
			}
			if lender, ok := p.openImage(ctx, t, image); ok {
				lenders, opened[image.Digest] = append(lenders, lender), true
			}
		}
	}
	return lenders
}

// openImage reports false if an image is in another registry than that of t, or cannot be read. It may have been freed.
func (p *Packer) openImage(ctx context.Context, t Task, image lending.Image) (_ publish.Lender, ok bool) {
	if image.Host != t.To.Host {
		return publish.Lender{}, false
	}
	if t.To.InFleetRegistry() {
		lender, ok := p.openInFleet(ctx, image.Repository+"@"+image.Digest.String())
		lender.IsProven = image.IsProven
		return lender, ok
	}
	repo, err := p.Registries.Open(ctx, image.Namespace, registries.Location{Host: image.Host, Repository: image.Repository})
	if err != nil {
		return publish.Lender{}, false
	}
	found, err := model.Resolve(ctx, repo, image.Digest.String())
	if err != nil {
		repo.Close()
	}
	return publish.Lender{Repository: repo, Image: found, IsProven: image.IsProven}, err == nil
}

// hasListedChecksums reports whether an image's file table has the source's checksums. A user's record can put others there,
// and a later commit would then reuse the wrong layer.
func hasListedChecksums(packed *publish.PackResult, files []model.File) bool {
	missing, err := publish.Lenders{{Image: packed.Image}}.MissingBytes(files, packed.Rules)
	return missing == 0 && err == nil
}

// areProven reports whether each layer is one of a proven image. A user can push any layer into the task's repository.
func (p *Packer) areProven(ctx context.Context, t Task, layers []model.Layer, images []lending.Image) bool {
	layers = slices.Clone(layers)
	seen := map[digest.Digest]bool{}
	for _, image := range images {
		if len(layers) == 0 || !image.IsProven || seen[image.Digest] {
			continue
		}
		proven, ok := p.openImage(ctx, t, image)
		if seen[image.Digest] = ok; !ok {
			continue
		}
		proven.Repository.Close()
		layers = slices.DeleteFunc(layers, func(l model.Layer) bool {
			return slices.ContainsFunc(proven.Image.Layers, func(known model.Layer) bool {
				return known.Digest == l.Digest && known.Root == l.Root && known.Hashes == l.Hashes && slices.Equal(known.Files, l.Files)
			})
		})
	}
	return len(layers) == 0
}

// canBorrowMost reports whether the cluster has most of a listing for other namespaces. Only a login that may read it learns that.
func (p *Packer) canBorrowMost(ctx context.Context, t Task, l listing) (bool, error) {
	of := p.sharedAs(t)
	if of == "" {
		return false, nil
	}
	images, err := p.Catalog.Images(ctx, of)
	if err != nil {
		return false, err
	}
	lenders := p.openLenders(ctx, t, images, l.revision)
	defer lenders.Close()
	missing, err := lenders.MissingBytes(l.files, t.Rules)
	if missing >= sizeOf(l.files)/2 || err != nil {
		return false, err
	}
	err = probeAll(ctx, l.source, l.revision, []model.File{largestOf(l.files)}, nil)
	return err == nil, err
}

// prober is a source on a model hub.
type prober interface {
	// Probe returns an error unless the hub sends the first byte of a file.
	Probe(ctx context.Context, commit, path string, paused remote.PauseFunc) error
}

// probeAll returns an error unless a source sends a byte of each file. Less is no proof: Hugging Face
// shows everybody the list and the model card of a gated model.
func probeAll(
	ctx context.Context, source publish.Source, commit string, files []model.File, paused remote.PauseFunc,
) error {
	hub, ok := source.(prober)
	if !ok {
		return errors.New("the source cannot send the beginning of a file")
	}
	return concurrent.Each(ctx, files, parallelProbes, func(ctx context.Context, f model.File) error {
		if f.Size == 0 {
			return nil
		}
		return hub.Probe(ctx, commit, f.Path, paused)
	})
}

func largestOf(files []model.File) model.File {
	return slices.MaxFunc(files, func(a, b model.File) int { return cmp.Compare(a.Size, b.Size) })
}
