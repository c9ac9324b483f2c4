package hub

import (
	"cmp"
	"context"
	"slices"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
)

// Siblings are the models that the Pods of a namespace have named with one branch, and different choices of files. They
// have one commit, or a frontend's tokenizer would not fit its worker's weights. The first commit in a status wins.

// recordOfSibling returns a record with the commit that a sibling of the model has, or nil.
func (r packRun) recordOfSibling(ctx context.Context) (*record.Record, error) {
	source := &r.md.Spec.ModelSource
	if isOfHub := source.HuggingFace != nil || source.ModelScope != nil; !isOfHub || record.PinOf(source) != "" {
		return nil, nil
	}
	all, err := listFrom(ctx, r.apiServer, client.InNamespace(r.md.Namespace)) // the cache may lack the latest commit
	if err != nil {
		return nil, err
	}
	own := record.Record{Source: *source}
	all = slices.DeleteFunc(all, func(other v1alpha1.ModelDistribution) bool {
		isSibling := followsSource(&other) && sources.Origin(&other.Spec.ModelSource) == sources.Origin(source) &&
			own.HasEndpointOf(&other.Spec) // another hub may have another repository of that name
		return !isSibling || other.UID == r.md.UID || !other.DeletionTimestamp.IsZero() || !record.IsCommit(commitOf(&other))
	})
	if len(all) == 0 {
		return nil, nil
	}
	// Siblings of release 0.6.0 may differ. The one that Pods use counts, or else the newest.
	chosen := slices.MinFunc(all, func(a, b v1alpha1.ModelDistribution) int {
		return cmp.Or(
			cmp.Compare(a.Annotations[v1alpha1.IdleAnnotation], b.Annotations[v1alpha1.IdleAnnotation]),
			b.CreationTimestamp.Compare(a.CreationTimestamp.Time),
		)
	})
	rules := presentTask(r.md, registries.Location{}).Rules
	return &record.Record{Image: v1alpha1.PackedImage{Revision: commitOf(&chosen), PackingRules: int32(rules)}}, nil
}

// commitOf returns the revision that the Pods of md have got or will get, or "".
func commitOf(md *v1alpha1.ModelDistribution) string {
	if isPacked(md) {
		return md.Status.Revision
	}
	if recorded := md.Status.Recorded; recorded != nil {
		return recorded.Revision
	}
	if restored := record.Annotated(md); restored != nil {
		return restored.Image.Revision
	}
	drafted, _ := pinOfDraft(&md.Status)
	return drafted.Revision
}

// unlessSiblingDiffers returns the result of a model's first packing, or else the record of a sibling that got another
// commit meanwhile. No Pod has seen the result yet, and the next packing reuses its layers.
func (r packRun) unlessSiblingDiffers(ctx context.Context, result packResult) (packResult, error) {
	sibling, err := r.recordOfSibling(ctx)
	if sibling != nil && sibling.Image.Revision != result.Revision {
		return packResult{found: sibling}, nil
	}
	return result, err
}
