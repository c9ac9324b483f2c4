package hub

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
)

// This file writes and deletes the record of a version. Each of its registries has it for a cluster
// that is rebuilt from Git, and an annotation has it for a backup. adopt.go uses it.

func (h *reconciler) withStore(
	ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location, use func(record.Store) error,
) error {
	repo, err := h.packer.Registries.Open(ctx, md.Namespace, l)
	if err != nil {
		return err
	}
	defer repo.Close()
	return use(record.Store{Repo: repo, Namespace: md.Namespace, Version: l.Tag})
}

// annotateRecord updates the annotation of md, which has to be as the API server has it. A policy
// that forbids the change does not stop the model.
func (h *reconciler) annotateRecord(ctx context.Context, md *v1alpha1.ModelDistribution) {
	resolved := md.DeepCopy()
	registries.SetDefaultRegistry(resolved)
	r := h.recordOf(resolved)
	if r == nil || registries.IsUpload(md) || !md.DeletionTimestamp.IsZero() {
		return
	}
	r.AddContents(record.ContentsOf(record.Annotated(resolved)))
	for _, s := range md.Status.Registries {
		copied, _ := h.copies.state(operationKey{md.UID, s.Reference}).Result.(copyResult)
		r.AddContents(copied.contents)
	}
	text := r.String()
	if md.Annotations[v1alpha1.RecordAnnotation] == text {
		return
	}
	changed := md.DeepCopy()
	metav1.SetMetaDataAnnotation(&changed.ObjectMeta, v1alpha1.RecordAnnotation, text)
	err := h.client.Patch(ctx, changed, client.MergeFromWithOptions(md, client.MergeFromWithOptimisticLock{}))
	if err == nil {
		*md = *changed
	} else if ignoreConflict(err) != nil {
		h.warn(md, "RecordNotWritten", "Reconcile", "a backup of this object will lack its revision: "+err.Error())
	}
}

// recordOfLostCluster returns the record of a model that Pods have named, unless this cluster has
// written it. In that case, somebody has deleted the name to get the present files.
func (h *reconciler) recordOfLostCluster(ctx context.Context, md *v1alpha1.ModelDistribution) (*record.Record, error) {
	home, err := h.homeCluster(ctx)
	if err != nil {
		return nil, err
	}
	var found *record.Record
	err = h.withStore(ctx, md, onlyLocation(md), func(s record.Store) (err error) {
		found, err = s.Read(ctx)
		return err
	})
	if !found.Describes(&md.Spec) || found.Cluster == home || found.Cluster == "" {
		return nil, err
	}
	return found, nil
}

// hasUnadoptedImage reports whether the tag of a model that Pods have named still belongs to a lost
// cluster. An object that is deleted before it could read the record must leave that image alone.
func (h *reconciler) hasUnadoptedImage(ctx context.Context, md *v1alpha1.ModelDistribution) (bool, error) {
	if isPacked(md) || md.Status.Recorded != nil {
		return false, nil
	}
	found, err := h.recordOfLostCluster(ctx, md)
	return found != nil, err
}

// writeRecord makes sure that a registry has the record of md. It returns the contents for the annotation.
func (h *reconciler) writeRecord(
	ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location,
) (contents record.Contents, err error) {
	want := h.recordOf(md)
	if want == nil || isSourceOf(md, l) {
		return nil, nil
	}
	if followsSource(md) {
		if want.Cluster, err = h.homeCluster(ctx); err != nil {
			return nil, err
		}
	}
	err = h.withStore(ctx, md, l, func(s record.Store) error {
		has, err := s.Read(ctx)
		if err != nil {
			return err
		}
		want.AddContents(record.ContentsOf(has), record.ContentsOf(record.Annotated(md)))
		if err := s.DescribeImage(ctx, want); err != nil {
			return err
		}
		if !isRightRecord(has, want, md) {
			return s.Write(ctx, want)
		}
		before := len(has.Contents)
		if has.AddContents(want.Contents); len(has.Contents) > before {
			_ = s.Write(ctx, has) // tags may be immutable, or the registry full. The annotation has the contents then
		}
		return nil
	})
	return want.Short().Contents, err
}

// isRightRecord reports whether a stored record, which may be nil, needs no change except for its contents.
func isRightRecord(has, want *record.Record, md *v1alpha1.ModelDistribution) bool {
	// Tags may be immutable, and a pinned spec still fits the record of its branch.
	if !has.Describes(&md.Spec) || has.Image != want.Image {
		return false
	}
	a, b := *has, *want
	a.Contents, b.Contents = nil, nil
	return !followsSource(md) || a.String() == b.String()
}

// isSourceOf reports whether the source of md is the image at l, as that of an upload is.
func isSourceOf(md *v1alpha1.ModelDistribution, l registries.Location) bool {
	if md.Spec.ModelSource.Image == nil {
		return false
	}
	from, tagOrDigest, err := registries.ImageLocation(md.Spec.ModelSource.Image)
	if from.Tag = l.Tag; err != nil || from.ImageKey() != l.ImageKey() {
		return false
	}
	return tagOrDigest == l.Tag || record.PinOf(&md.Spec.ModelSource) != ""
}

// removeRecord deletes the record of md from a registry.
func (h *reconciler) removeRecord(ctx context.Context, md *v1alpha1.ModelDistribution, l registries.Location) error {
	repo, err := h.packer.Registries.OpenForDeletion(ctx, md.Namespace, l)
	if err != nil {
		return err
	}
	defer repo.Close()
	return record.Store{Repo: repo, Namespace: md.Namespace, Version: l.Tag}.Remove(ctx)
}

// describeRecords notes the registries that have the image, and lack its record.
func describeRecords(o observed, status *v1alpha1.ModelDistributionStatus) {
	for i, r := range o.registries {
		result, _ := r.copy.Result.(copyResult)
		if s := &status.Registries[i]; result.recordErr != nil && r.copy.Succeeded && s.Message == "" {
			s.Message = conditions.Shorten("the registry has the image, but a rebuilt cluster would not " +
				"recognize it, because its record cannot be written: " + conditions.OneLine(result.recordErr))
		}
	}
}
