package hub

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// packResult is the result of the operation that packs.
type packResult struct {
	packing.Result
	into registries.Location
	// of is the filesInput of the spec that was packed.
	of string
	// warnings come before those of the packing.
	warnings []string

	// found is the record of an earlier object, or of a draft whose files are gone. If it is set, nothing was packed.
	found *record.Record
	// next is the revision to which an idle model has moved. If it is set, nothing was packed.
	next *v1alpha1.PackedImage
}

// packRun is one run of that operation.
type packRun struct {
	*reconciler
	// md is a copy that the run may change. Its status is empty unless it has lost its image.
	md *v1alpha1.ModelDistribution
	o  observed
	// to is the index of the registry.
	to     int
	report func(packing.Progress)
	gauges gauges
	// named is the revision in the spec, before the run has pinned it.
	named v1alpha1.Revision
}

func (h *reconciler) newPackRun(md *v1alpha1.ModelDistribution, o observed, to int, report func(packing.Progress)) packRun {
	_, named := hubRevisions(md)
	return packRun{reconciler: h, md: md.DeepCopy(), o: o, to: to, report: report, named: named}
}

// startPacking brings the model into the registry o.locations[to].
func (h *reconciler) startPacking(md *v1alpha1.ModelDistribution, o observed, to int) {
	work := func(ctx context.Context, report func(packing.Progress)) (any, error) {
		run := h.newPackRun(md, o, to, report)
		run.gauges = h.packs.gaugesOf(packKey(md))
		result, err := run.run(ctx)
		result.of = filesInput(&md.Spec)
		return result, err
	}
	input := fmt.Sprint(packInput(&md.Spec), o.packed, md.Status.Recorded, o.draft.saved.Revision, o.draft.isOnANode())
	h.packs.setLane(packKey(md), laneOf(md, o))
	h.packs.ensureStarted(packKey(md), input, h.rereadSecretsOnError(md.Namespace, work))
}

// packInput returns the part of the spec that determines the result of a packing. A packing restarts when this part
// changes. The registries are not included.
func packInput(spec *v1alpha1.ModelDistributionSpec) string {
	raw, err := json.Marshal(v1alpha1.ModelDistributionSpec{
		ModelName: spec.ModelName, ModelVersion: spec.ModelVersion, ModelSource: spec.ModelSource, ReplaceTag: spec.ReplaceTag,
		MaxBytes: spec.MaxBytes,
	})
	if err != nil { // impossible: a spec consists of strings, numbers and lists
		panic(err)
	}
	return string(raw)
}

// filesInput is the part of packInput that names the files and their tag.
func filesInput(spec *v1alpha1.ModelDistributionSpec) string {
	return packInput(&v1alpha1.ModelDistributionSpec{ModelName: spec.ModelName, ModelVersion: spec.ModelVersion, ModelSource: spec.ModelSource})
}

// packingOf returns the state of md's packing, unless the spec has changed between its end and now.
func (h *reconciler) packingOf(md *v1alpha1.ModelDistribution) operationState {
	pack := h.packs.state(packKey(md))
	if result, ok := pack.Result.(packResult); ok && result.of != filesInput(&md.Spec) {
		return operationState{}
	}
	return pack
}

func (r packRun) run(ctx context.Context) (packResult, error) {
	status, wantsPresentFiles := r.md.Status, r.md.Spec.ReplaceTag
	isLost := r.o.packed != "" && r.o.refresh == ""
	if !isLost {
		r.md.Status = v1alpha1.ModelDistributionStatus{} // or its revision would be packed
	}
	if err := r.claimTag(ctx); err != nil {
		return packResult{}, err
	}
	switch drafted, hasDraft := pinOfDraft(&status); {
	case isLost:
		return r.packLost(ctx)
	case r.o.refresh != "":
		return r.refresh(ctx, &status)
	case status.Recorded != nil:
		return r.wake(ctx, *status.Recorded)
	case hasDraft && followsSource(r.md):
		return r.packDrafted(ctx, drafted)
	case wantsPresentFiles:
		return r.packPresent(ctx)
	case followsSource(r.md):
		return r.beginName(ctx)
	}
	return r.beginVersion(ctx)
}

// claimTag checks that the hub may write the tag, and sets spec.replaceTag if it may also move it.
func (r packRun) claimTag(ctx context.Context) (err error) {
	if builtin.IsRecordTag(r.location().Tag) {
		return problem.New("tags such as %s are written beside images", r.location().Tag).
			Advise(problem.Models, "use another modelVersion")
	}
	if err := r.checkPacking(r.md, r.location()); err != nil {
		return err
	}
	spec := &r.md.Spec
	spec.ReplaceTag = spec.ReplaceTag || r.o.ownsInFleet
	if !spec.ReplaceTag && r.o.builtIn.enabled && r.o.builtIn.isOwn(r.location()) {
		spec.ReplaceTag, err = r.inheritsTag(ctx, r.md)
	}
	return err
}

func (r packRun) location() registries.Location { return r.o.locations[r.to] }

func (r packRun) task() packing.Task {
	t := r.gauges.addTo(packing.NewTask(r.md, r.location()))
	t.NamedRevision, t.IsFirstImage = string(r.named), r.o.packed == "" && r.o.refresh == "" && t.Expect == ""
	t.HashAll = r.o.signatures.key != nil // otherwise startProving would read the source
	d := r.o.draft
	if d.isOffered() {
		t.ReadableCommit = d.made.status.Revision
	}
	if d.isOnANode() && r.o.packed == "" {
		t.Nearby = func(ctx context.Context, path string, offset, size int64) (io.ReadCloser, error) {
			return r.cfg.Drafts.OpenOnNode(ctx, d.reference, path, offset, size)
		}
	}
	return t
}

// packPresent packs what the spec's source has now. Only this spares startProving: the hub must not
// sign a revision that only a status or a record names.
func (r packRun) packPresent(ctx context.Context) (packResult, error) {
	result, err := r.pack(ctx)
	if result.HashedAll && r.o.signatures.key != nil {
		r.proven.Store(r.md.UID, result.Digest)
	}
	return result, err
}

func (r packRun) pack(ctx context.Context) (packResult, error) {
	// A Job may read only the repository that it writes, and its namespace can read its logins.
	if r.jobs != nil && !r.o.builtIn.isSource && !r.o.ownsInFleet {
		result, err := r.jobs.Pack(ctx, r.md, r.to, r.report)
		return packResult{Result: result, into: r.location()}, withJobAdvice(r.md.Namespace, err)
	}
	task := r.task()
	task.StateDir = r.stateDir(r.md)
	result, err := r.packer.Pack(ctx, task, r.report)
	return packResult{Result: result, into: task.To}, withUploadAdvice(r.md, err)
}

// recordPacking copies the result of a packing into the status of md, which has no digest. It
// reports whether that was news.
func recordPacking(md *v1alpha1.ModelDistribution, pack operationState) bool {
	result, ok := pack.Result.(packResult)
	switch s := &md.Status; {
	case !ok, result.found != nil && s.Recorded != nil:
		return false
	case result.found != nil:
		s.Recorded, s.Revision = new(result.found.Image), result.found.Image.Revision
		s.Earlier = append(s.Earlier[:0], result.found.Earlier...)
		s.Refreshed = md.Annotations[v1alpha1.RefreshAnnotation] // a restored object has had that refresh
	case result.next != nil:
		s.Recorded, s.Revision = new(*result.next), result.next.Revision
	default:
		s.Recorded, s.Warnings = nil, nil
		for _, text := range result.warnings {
			pack.Progress.Warnings = text + "\n" + pack.Progress.Warnings
		}
		describePacking(observed{packing: pack}, s)
		s.Digest, s.Revision, s.Bytes, s.LeftOut = result.Digest.String(), result.Revision, result.Bytes, result.LeftOut
		s.PackingRules, s.FirstImage, s.Verified = int32(result.Rules), result.into.PinnedReference(result.Digest), result.Verified
		s.SourceEndpoint = ""
		if hub, at := modelHubOf(md); at != nil && result.Verified != "" { // otherwise only a record names this source
			s.SourceEndpoint = hub.Endpoint(string(at.Endpoint))
		}
	}
	return true
}
