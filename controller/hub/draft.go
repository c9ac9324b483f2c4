package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/draft"
)

// A draft lets nodes fetch a model from its source while it is packed (ADR 53):
//
//  1. An operation lists and checks the source. The packing waits for its first try.
//  2. The status records the commit. Only then does the cluster get a ModelReplica with the draft.
//  3. The packing waits until a node has the draft, and takes the files from there. If no node fetches it, the
//     packing reads the same commit from the source.
//  4. When the image is there and no node is fetching the draft, the ModelReplica is replaced (member/handover.go).
//
// draftplan.go has the decisions. This file has the work.

// Drafts says which models get a draft. With the zero value, none does.
type Drafts struct {
	// Relay serves them. If it is nil, Off says why.
	Relay *relay.Relay
	Off   string
	// OpenOnNode reads a file of a draft from a node that has it. It is set with Relay.
	OpenOnNode func(ctx context.Context, reference, path string, offset, size int64) (io.ReadCloser, error)
}

const (
	draftOperation = "draft"
	// draftTime limits step 1, so that a draft never delays the packing for long.
	draftTime = time.Minute
	// parallelDrafts limits the sources that are listed at once.
	parallelDrafts = 32
)

// draftResult is the result of the operation. It has either draft or unsuited.
type draftResult struct {
	draft    *relay.Draft
	status   v1alpha1.DraftStatus
	unsuited string
	// isPresent means that the commit is what the spec named at that time, and not what a status said.
	isPresent bool
}

// observeDraft sets o.draft, and what follows from it for the packing and the clusters.
func (h *reconciler) observeDraft(ctx context.Context, md *v1alpha1.ModelDistribution, o *observed) {
	d := observedDraft{applies: modeluse.IsGenerated(md), making: h.drafts.state(operationKey{md.UID, draftOperation})}
	if !d.applies {
		return
	}
	d.made, _ = d.making.Result.(draftResult)
	if md.Status.Draft != nil {
		d.saved = *md.Status.Draft
	}
	if h.cfg.Drafts.Relay != nil {
		d.traffic = h.cfg.Drafts.Relay.Traffic(string(md.UID))
	}
	if d.whyNot = h.whyNoDraft(md, *o); d.whyNot == "" && d.saved.Digest != "" {
		id := draft.ID(string(h.packer.Catalog.RepositoryOf(&md.Spec.ModelSource)), d.saved.Revision)
		d.reference = draft.Reference(id, digest.Digest(d.saved.Digest))
	}
	d.asksRegistry = d.saved.Digest == "" && o.builtIn.answers
	d.mayStart = d.saved.Digest != "" || o.builtIn.answers || d.whyNot == "" && h.knowsRecord(ctx, md, o.builtIn)
	o.draft = d
	o.decideDraft(md)
	if size, ok := errors.AsType[*packing.SizeError](d.making.Err); ok && o.draft.isWanted && !o.builtIn.answers {
		o.neededBytes = size.Bytes
	}
}

// knowsRecord reports whether a draft can do without the registry. That may have the commit which a lost cluster has
// given its Pods. Such an image gets a RetainedImage when the registry first answers.
func (h *reconciler) knowsRecord(ctx context.Context, md *v1alpha1.ModelDistribution, b observedBuiltIn) bool {
	if mayBeStarting := b.run == "" && !b.lost && !b.storage.NodeAway; mayBeStarting {
		return false
	}
	images, err := h.retainedAs(ctx, h.client, registries.RetainedImageName(md))
	return md.Status.Recorded != nil || record.Annotated(md) != nil || err == nil && len(images) == 0
}

// startDrafting runs step 1, and offers its result for as long as the cluster may need it.
func (h *reconciler) startDrafting(md *v1alpha1.ModelDistribution, o observed) {
	d := o.draft
	h.drafts.cancelUnwanted(md.UID, func(string) bool { return d.isWanted || d.isKept })
	switch offers := h.cfg.Drafts.Relay; {
	case offers == nil:
	case (d.isWanted || d.isKept) && (d.made.draft != nil || d.making.Running):
		offers.Renew(string(md.UID))
	default:
		offers.Withdraw(string(md.UID))
	}
	if d.isWanted && d.mayStart {
		work := func(ctx context.Context, _ func(packing.Progress)) (any, error) {
			ctx, cancel := context.WithTimeout(ctx, draftTime)
			defer cancel()
			run := h.newPackRun(md, o, 0, nil)
			run.gauges = h.drafts.gaugesOf(operationKey{md.UID, draftOperation})
			return run.makeDraft(ctx)
		}
		if !packing.IsWrongAtSource(d.making.Err) { // the source answers again, so the packing should not read much of it
			h.drafts.retryNow(operationKey{md.UID, draftOperation}, o.packing.Listed)
		}
		input := fmt.Sprint(packInput(&md.Spec), md.Status.Recorded)
		h.drafts.ensureStarted(operationKey{md.UID, draftOperation}, input, h.rereadSecretsOnError(md.Namespace, work))
	}
}

func (r packRun) makeDraft(ctx context.Context) (draftResult, error) {
	status := r.md.Status
	r.md.Status = v1alpha1.ModelDistributionStatus{}
	pinned, isPinned := pinOfDraft(&status)
	if status.Recorded != nil {
		pinned, isPinned = *status.Recorded, true
	}
	if isPinned {
		pinToRecorded(r.md, pinned)
	} else if found, err := r.findRecord(ctx); found != nil || err != nil {
		return draftResult{unsuited: "its record is being read"}, err // status.recorded then starts another run
	}
	offers := r.cfg.Drafts.Relay
	if offers.IsFull(string(r.md.UID)) {
		return draftResult{}, relay.ErrFull
	}
	task := r.task()
	made, commit, err := r.packer.Draft(ctx, task, r.o.draft.asksRegistry)
	if err == nil {
		err = offers.Offer(string(r.md.UID), made)
	}
	if unsuited, ok := errors.AsType[relay.Unsuited](err); ok {
		return draftResult{unsuited: string(unsuited)}, nil
	}
	if err != nil {
		return draftResult{}, err
	}
	return draftResult{draft: made, isPresent: !isPinned, status: v1alpha1.DraftStatus{
		Revision: commit, PackingRules: int32(task.Rules), Digest: made.Digest.String(), Bytes: made.Bytes,
	}}, nil
}

// pinOfDraft returns the commit that Pods may have got from a draft.
func pinOfDraft(status *v1alpha1.ModelDistributionStatus) (_ v1alpha1.PackedImage, ok bool) {
	if status.Draft == nil || status.Draft.Revision == "" {
		return v1alpha1.PackedImage{}, false
	}
	return v1alpha1.PackedImage{Revision: status.Draft.Revision, PackingRules: status.Draft.PackingRules}, true
}

// packDrafted packs the commit of a draft. Pods may have got its files, so if the source has lost the
// commit, only another one with the same files will do. Otherwise the status records it, and wake takes over.
func (r packRun) packDrafted(ctx context.Context, drafted v1alpha1.PackedImage) (packResult, error) {
	pinned := r
	pinned.md = r.md.DeepCopy()
	pinned.md.Status.PackingRules = drafted.PackingRules
	record.Pin(&pinned.md.Spec.ModelSource, drafted.Revision)
	pack := pinned.pack
	if made := r.o.draft.made; made.isPresent && made.status.Revision == drafted.Revision {
		pack = pinned.packPresent
	}
	result, err := pack(ctx)
	if _, ofSource := errors.AsType[*sources.Error](err); !ofSource {
		return result, err
	}
	if !errors.Is(r.packer.CheckRevision(ctx, r.task(), drafted), packing.ErrSourceDiffers) {
		return result, err
	}
	present, commit, err := r.packer.Draft(ctx, r.task(), false)
	if _, isUnsuited := errors.AsType[relay.Unsuited](err); err != nil && !isUnsuited {
		return packResult{}, &sources.Error{Err: err}
	}
	if err != nil || present.Digest.String() != r.o.draft.saved.Digest {
		return packResult{found: &record.Record{Image: drafted}}, nil
	}
	pinned.md.Spec.ModelSource = *r.md.Spec.ModelSource.DeepCopy()
	record.Pin(&pinned.md.Spec.ModelSource, commit)
	return pinned.packPresent(ctx)
}
