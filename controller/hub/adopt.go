package hub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// This file gives an object without a digest the image that its version has had before (ADR 42).
// The hub takes that image if a registry has it, and otherwise packs the recorded revision.

const (
	// otherRegistryTime is how long a new model waits for a registry that it is not packed into.
	otherRegistryTime = 5 * time.Second
	// sourceTime is how long an adopted image waits for the present revision of its source.
	sourceTime = 20 * time.Second

	replaceAdvice = "use another modelVersion, or create the object with spec.replaceTag"
)

// beginVersion makes the first image of a person's object. It fails rather than change a version.
func (r packRun) beginVersion(ctx context.Context) (packResult, error) {
	if r.o.builtIn.isUpload {
		if _, err := r.packer.Revision(ctx, r.task()); !errors.Is(err, errdef.ErrNotFound) {
			return r.packPresent(ctx) // a record must not hide the files that a person has just sent
		}
	}
	stored, err := r.readRecords(ctx)
	if err != nil {
		return packResult{}, err
	}
	known := slices.Concat([]*record.Record{record.Annotated(r.md), stored[r.to]}, stored)
	i := slices.IndexFunc(known, func(k *record.Record) bool { return k != nil && k.Image.Digest != "" })
	if i < 0 {
		return r.packPresent(ctx)
	}
	result, err := r.restoreVersion(ctx, known[i].Image, known, stored)
	if errors.Is(err, packing.ErrWrongRecord) {
		return r.packInstead(ctx, err)
	}
	if err != nil {
		return result, err
	}
	result.warnings = r.compareWithSource(ctx, result.Result, replaceAdvice)
	if r.o.builtIn.isOwn(result.into) { // its retained image may have made room for another model
		return r.withSignatures(ctx, result)
	}
	return result, nil
}

// restoreVersion adopts an image, or packs it again. An image from another endpoint is adopted only if
// the spec's endpoint has its revision, as a mirror has. known are all records, and stored those of registries.
func (r packRun) restoreVersion(ctx context.Context, image v1alpha1.PackedImage, known, stored []*record.Record) (packResult, error) {
	r.remember(image, known)
	i := slices.IndexFunc(known, func(k *record.Record) bool {
		return k != nil && k.Image.Digest == image.Digest && !k.HasEndpointOf(&r.md.Spec)
	})
	if i >= 0 && r.packer.CheckRevision(ctx, r.task(), image) != nil { // a Job may still reach the endpoint
		return r.packExactly(ctx, image, fmt.Sprintf("from the endpoint %.200q: to keep it, name that endpoint", known[i].Endpoint()))
	}
	result, err := r.adoptAnywhere(ctx, image, stored)
	if errors.Is(err, packing.ErrImageLost) {
		return r.packExactly(ctx, image, "which no registry has any more")
	}
	return result, err
}

// remember gives the tasks of this run the content of an image, whichever record has it.
func (r packRun) remember(image v1alpha1.PackedImage, known []*record.Record) {
	spec := &r.md.Spec
	merged := record.Record{ModelName: spec.ModelName, ModelVersion: spec.ModelVersion, Source: spec.ModelSource, Image: image}
	for _, k := range known {
		merged.AddContents(record.ContentsOf(k))
	}
	metav1.SetMetaDataAnnotation(&r.md.ObjectMeta, v1alpha1.RecordAnnotation, merged.String())
}

// readRecords returns the record of md's version in each registry, or nil. Only the registry of
// the packing has to answer.
func (r packRun) readRecords(ctx context.Context) (found []*record.Record, err error) {
	found = make([]*record.Record, len(r.o.locations))
	limited, cancel := context.WithTimeout(ctx, otherRegistryTime)
	defer cancel()
	var others sync.WaitGroup
	for i, l := range r.o.locations {
		if i != r.to && r.checkTarget(r.md, l) == nil {
			others.Go(func() { found[i], _ = r.readCurrentRecord(limited, l) }) // its copy reports the error
		}
	}
	found[r.to], err = r.readCurrentRecord(ctx, r.location())
	others.Wait()
	return found, err
}

func (r packRun) readCurrentRecord(ctx context.Context, l registries.Location) (current *record.Record, err error) {
	err = r.withStore(ctx, r.md, l, func(s record.Store) (err error) {
		current, err = s.Current(ctx, &r.md.Spec)
		return err
	})
	return current, err
}

// adoptAnywhere takes an image from a registry whose own record names it. The annotation is not
// enough: its author may be unable to read a repository that the hub's role can.
func (r packRun) adoptAnywhere(ctx context.Context, image v1alpha1.PackedImage, stored []*record.Record) (packResult, error) {
	for _, i := range r.o.places().PackOrder() {
		if stored[i] == nil || stored[i].Image.Digest != image.Digest {
			continue
		}
		result, err := r.packer.Adopt(ctx, r.gauges.addTo(packing.NewTask(r.md, r.o.locations[i])), image)
		if !errors.Is(err, packing.ErrImageLost) {
			return packResult{Result: result, into: r.o.locations[i]}, err
		}
	}
	return packResult{}, packing.ErrImageLost
}

// packExactly packs an image again, or fails. The error then says why the image was not adopted.
func (r packRun) packExactly(ctx context.Context, image v1alpha1.PackedImage, why string) (result packResult, err error) {
	if image, err = r.findRevision(ctx, image); err == nil {
		r.md = r.md.DeepCopy()
		r.md.Status.Digest, r.md.Status.Revision, r.md.Status.PackingRules = image.Digest, image.Revision, image.PackingRules
		result, err = r.pack(ctx)
	}
	if _, ofSource := errors.AsType[*sources.Error](err); ofSource {
		err = &sources.Error{Err: problem.Needing(problem.Models, fmt.Errorf(
			"this version was the image %s, %s (for other files, %s): %w",
			image.Digest, why, replaceAdvice, err))}
	}
	return result, err
}

// findRevision returns an image with the revision that gives its files now, or an error if packing it is sure to fail.
func (r packRun) findRevision(ctx context.Context, image v1alpha1.PackedImage) (v1alpha1.PackedImage, error) {
	found, err := r.packer.FindRevision(ctx, r.task(), image, r.report)
	return found, onlyCertain(err)
}

// onlyCertain leaves other errors of a source to the packing: a Job may reach a source that the hub does not.
func onlyCertain(err error) error {
	if errors.Is(err, packing.ErrSourceDiffers) {
		return &sources.Error{Err: err}
	}
	if _, isTooLarge := errors.AsType[*packing.SizeError](err); isTooLarge {
		return err
	}
	return nil
}

// packLost packs the image of the status again. If its commit is gone, the branch may have the same files.
func (r packRun) packLost(ctx context.Context) (packResult, error) {
	if image := record.ImageOf(r.md); record.IsCommit(image.Revision) {
		task := r.gauges.addTo(presentTask(r.md, r.location()))
		if found, err := r.packer.FindRevision(ctx, task, image, r.report); err == nil {
			r.md.Status.Revision = found.Revision
		}
	}
	return r.pack(ctx)
}

// presentTask returns the task of packing what the spec of md names now, whatever its status has.
func presentTask(md *v1alpha1.ModelDistribution, to registries.Location) packing.Task {
	return packing.NewTask(&v1alpha1.ModelDistribution{ObjectMeta: md.ObjectMeta, Spec: md.Spec}, to)
}

// packInstead packs the present files, and says why.
func (r packRun) packInstead(ctx context.Context, why error) (packResult, error) {
	result, err := r.packPresent(ctx)
	if err != nil {
		return result, fmt.Errorf("%w. Also, %s", err, conditions.OneLine(why))
	}
	result.warnings = []string{"the source was packed as it is now, because " + conditions.OneLine(why)}
	return result, nil
}

// compareWithSource returns a warning unless the source still has the revision of an image.
func (r packRun) compareWithSource(ctx context.Context, image packing.Result, advice string) []string {
	const keeps = "this version keeps the image that it had before"
	if r.md.Spec.ModelSource.PVC != nil {
		return []string{keeps + ", and the volume may differ now. For its present files, " + advice}
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTime)
	defer cancel()
	task := r.task()
	task.Rules, task.Expect = image.Rules, image.Digest
	switch now, err := r.packer.Revision(ctx, task); {
	case err != nil:
		return []string{keeps + ", but its source cannot be read: " + conditions.OneLine(err)}
	case now != image.Revision:
		if !record.IsCommit(now) && r.md.Spec.ModelSource.Image == nil {
			advice += ". Uploading the same files again can also change the revision"
		}
		return []string{fmt.Sprintf("%s, but the source differs now: its revision was %s, and is %s. "+
			"For the present files, %s", keeps, image.Revision, now, advice)}
	}
	return nil
}

// beginName makes the first image of a model that Pods have named, unless it finds a record. The
// status has to show that first, so that the object is not deleted as one that was never packed.
func (r packRun) beginName(ctx context.Context) (packResult, error) {
	if found, err := r.findRecord(ctx); found != nil || err != nil {
		return packResult{found: found}, err
	}
	result, err := r.packPresent(ctx)
	if err != nil {
		return result, err
	}
	return r.unlessSiblingDiffers(ctx, result)
}

// findRecord returns the record that an earlier object has left for a model that Pods have named, or else that of a
// sibling, or nil.
func (r packRun) findRecord(ctx context.Context) (found *record.Record, err error) {
	found = record.Annotated(r.md)
	if isAway := r.o.builtIn.isTarget && !r.o.builtIn.answers; found == nil && !isAway { // see knowsRecord
		found, err = r.recordOfLostCluster(ctx, r.md)
	}
	if found == nil && err == nil {
		return r.recordOfSibling(ctx)
	}
	if found != nil && !found.HasEndpointOf(&r.md.Spec) {
		found.Image.Digest = "" // it is not adopted: this endpoint has to give the revision
	}
	return found, err
}

// errFilesGone means that a model which Pods have named cannot get its files back.
var errFilesGone = errors.New("the source no longer has this model's files")

// wake brings back the image of a model that Pods have named. If its files are gone, Pods wait: only a
// person may give the name other ones.
func (r packRun) wake(ctx context.Context, image v1alpha1.PackedImage) (packResult, error) {
	result, adopted, err := r.bringBack(ctx, image)
	if err == nil && !result.is(image) {
		err = fmt.Errorf("%w: it gives the image %s", packing.ErrSourceDiffers, result.Digest)
	}
	refresh := "run shoal refresh --namespace " + r.md.Namespace + " " + r.md.Name
	if errors.Is(err, packing.ErrSourceDiffers) || errors.Is(err, packing.ErrWrongRecord) {
		err = &sources.Error{Err: fmt.Errorf("%w. To give Pods its present ones, %s. The revision was %s: %w",
			errFilesGone, refresh, image.Revision, err)}
	}
	if err != nil {
		return packResult{}, err
	}
	if adopted {
		result.warnings = r.compareWithSource(ctx, result.Result, refresh)
	}
	return r.withSignatures(ctx, result)
}

// is reports whether the result has the files of an image, which may never have been packed.
func (r packResult) is(image v1alpha1.PackedImage) bool {
	if image.Digest == "" {
		return r.Revision == image.Revision
	}
	return r.Digest.String() == image.Digest
}

// bringBack adopts an image of a model that Pods have named, or packs its revision with the limits
// of a new model. The repository belongs to their namespace, so it needs no record of the image.
func (r packRun) bringBack(ctx context.Context, image v1alpha1.PackedImage) (_ packResult, adopted bool, _ error) {
	if followsSource(r.md) {
		result, err := r.packer.Adopt(ctx, r.task(), image)
		if !errors.Is(err, packing.ErrImageLost) {
			return packResult{Result: result, into: r.location()}, err == nil, err
		}
	}
	image, err := r.findRevision(ctx, image)
	if err != nil {
		return packResult{}, false, err
	}
	r.md = r.md.DeepCopy()
	pinToRecorded(r.md, image)
	result, err := r.pack(ctx)
	return result, false, err
}

// pinToRecorded lets md name the files of an image. If that was packed before, newer checks of
// completeness must not refuse them.
func pinToRecorded(md *v1alpha1.ModelDistribution, image v1alpha1.PackedImage) {
	md.Status.PackingRules = image.PackingRules
	record.Pin(&md.Spec.ModelSource, image.Revision)
	if image.Digest != "" {
		md.Spec.ModelSource.AllowIncomplete = true
	}
}

// withSignatures gives an image its saved signatures.
func (r packRun) withSignatures(ctx context.Context, result packResult) (packResult, error) {
	err := r.withStore(ctx, r.md, result.into, func(s record.Store) error {
		return s.RestoreSignatures(ctx, result.Digest.String())
	})
	if err == nil || registry.Unavailable(err) {
		return result, err
	}
	result.warnings = append(result.warnings, "sign the model again: "+conditions.OneLine(err))
	return result, nil
}
