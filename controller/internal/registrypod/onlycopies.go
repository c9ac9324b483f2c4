package registrypod

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"oras.land/oras-go/v2/errdef"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// This file finds out whether all images on the disk of a node can be had again. The ModelDistributions do not tell that
// alone, because an upload outlasts its object. The registry cannot be asked once its node is away. So the claim has a
// record, which is kept up to date while the registry runs.

const (
	// recordAnnotation of the claim lists images that cannot be had again, as REPOSITORY:TAG with spaces between them.
	// It is empty if there are none. A claim of an earlier release lacks it.
	recordAnnotation = "shoal.dev/only-copies"
	// maxRecorded bounds the annotation. One image is enough to keep the disk.
	maxRecorded = 100
	// reviewInterval is how long the result of a review counts, and sourceTimeout limits its check of one source.
	reviewInterval, sourceTimeout = time.Minute, 30 * time.Second
	// lookupTimeout limits the questions about recorded images, so that a check has time for its step.
	lookupTimeout = 5 * time.Second
)

// Reasons why the disk of a node is not given up. Users of all namespaces read them, so they name no model.
const (
	hasUploads    = "that disk has the only copy of uploaded models"
	hasNoRecord   = "it is not known whether that disk has the only copy of a model"
	cannotList    = "the ModelDistributions cannot be listed, to see whether that disk has the only copy of a model"
	sourceInDoubt = "the source of a model on that disk has changed or cannot be read (the controller's log names it)"
)

// holding is what a ModelDistribution has in the built-in registry.
type holding struct {
	// images are the object's complete images there, as REPOSITORY:TAG.
	images []string
	// elsewhere means that another registry had the image at its last check.
	elsewhere bool
	// uploaded means that the source is in the built-in registry itself.
	uploaded bool
}

// isOnlyCopy reports whether the built-in registry has an image that no other one is known to have.
func (h holding) isOnlyCopy() bool { return len(h.images) > 0 && !h.elsewhere }

func holdingOf(md *v1alpha1.ModelDistribution) holding {
	spec := &md.Spec
	h := holding{uploaded: registries.HasBuiltInSource(spec)}
	wasCopied := false
	for _, r := range md.Status.Registries {
		if r.State != v1alpha1.RegistrySynced {
			continue
		}
		if image, isBuiltIn := strings.CutPrefix(r.Reference, builtin.Host+"/"); isBuiltIn {
			h.images = append(h.images, image)
			continue
		}
		// A registry stays Synced, with a message, while it cannot be checked or lacks signatures.
		isConfirmed := r.Message == ""
		wasCopied, h.elsewhere = true, h.elsewhere || isConfirmed
	}
	// An image also stays there as the object's source, or until clusters have moved.
	isCompleteUpload := h.uploaded && md.Status.Digest != ""
	staysThere := isCompleteUpload || wasCopied
	if image, ok := strings.CutPrefix(md.Status.BuiltInImage, builtin.Host+"/"); ok && staysThere {
		h.images = append(h.images, image)
	}
	return h
}

// findOnlyCopies returns the record for a registry that has these images. An image that no object accounts for was
// retained, and counts. An upload that is deleted with its object does not: a review finds that object while it exists.
func findOnlyCopies(images []string, all []v1alpha1.ModelDistribution) []string {
	var uploads []string
	accounted := map[string]bool{}
	for i := range all {
		h := holdingOf(&all[i])
		if h.uploaded && h.isOnlyCopy() && all[i].Spec.DeletionPolicy != v1alpha1.DeletionDelete {
			uploads = append(uploads, h.images...)
			continue
		}
		for _, image := range h.images {
			accounted[image] = true
		}
	}
	unaccounted := slices.DeleteFunc(slices.Clone(images), func(image string) bool { return accounted[image] })
	found := slices.Compact(slices.Sorted(slices.Values(append(unaccounted, uploads...))))
	return found[:min(len(found), maxRecorded)]
}

// nextRecord returns what the claim's record should say, or nil if that is not known.
func (k *Keeper) nextRecord(ctx context.Context, o objects) *string {
	if !o.hasNodeDisk() {
		return nil
	}
	all, err := listHolders(ctx, k.cache, client.UnsafeDisableDeepCopy)
	if err != nil {
		return nil
	}
	record, known := o.claim.Annotations[recordAnnotation]
	images := strings.Fields(record)
	if o.isRunning() && o.nodeTrouble() == "" {
		if listed, err := k.cfg.Images(ctx); err == nil { // the hub reports a registry that does not answer
			images, known = slices.Concat(listed, k.omittedImages(ctx, images, listed)), true
		}
	}
	if !known {
		return nil
	}
	return new(strings.Join(findOnlyCopies(images, all), " "))
}

// omittedImages returns the recorded images that a list lacks, and that the registry may still have.
func (k *Keeper) omittedImages(ctx context.Context, recorded, listed []string) (omitted []string) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	for _, image := range recorded {
		if !slices.Contains(listed, image) && !k.cfg.IsGone(ctx, image) {
			omitted = append(omitted, image)
		}
	}
	return omitted
}

// GoneFrom returns the Config.IsGone of a registry.
func GoneFrom(builtIn *builtin.Client) func(ctx context.Context, image string) bool {
	return func(ctx context.Context, image string) bool {
		name, tag, _ := strings.Cut(image, ":")
		repo, err := builtIn.Open(name, registry.Config{})
		if err != nil {
			return false
		}
		defer repo.Close()
		_, err = repo.Resolve(ctx, tag)
		return errors.Is(err, errdef.ErrNotFound)
	}
}

// review is the last check before a disk is given up. It reads the ModelDistributions from the API server, because a
// cache may be outdated.
type review struct {
	ended        time.Time
	askedSources bool
	// objection is why the disk has to stay, or "".
	objection string
}

// mustAskSources reports whether a review has to ask the sources. That waits until the disk is about to be given up. It
// is left out if the node is deleted: waiting would rarely save a model whose source has changed, and stop all others.
func mustAskSources(cfg Config, o objects) bool { return o.node != nil && o.hasWaited(cfg) }

// whyDiskStays returns objects.diskStays and objects.needsReview.
func whyDiskStays(cfg Config, o objects, last review) (why string, needsReview bool) {
	if o.nodeTrouble() == "" {
		return "", false
	}
	switch record, known := o.claim.Annotations[recordAnnotation]; {
	case !known:
		return hasNoRecord, false
	case record != "":
		return hasUploads, false
	}
	return last.objection, o.now.Sub(last.ended) > reviewInterval || last.askedSources != mustAskSources(cfg, o)
}

// findObjection returns review.objection.
func (k *Keeper) findObjection(ctx context.Context, askSources bool) string {
	all, err := listHolders(ctx, k.reader)
	if err != nil {
		k.cfg.Log.Warn("the built-in registry keeps its disk: cannot list ModelDistributions", "error", err)
		return cannotList
	}
	var packed []*v1alpha1.ModelDistribution
	for i := range all {
		h := holdingOf(&all[i])
		if !h.isOnlyCopy() {
			continue
		}
		if h.uploaded {
			return hasUploads
		}
		if all[i].DeletionTimestamp.IsZero() {
			packed = append(packed, &all[i])
		}
	}
	for _, md := range packed {
		if askSources && !k.canPackAgain(ctx, md) {
			return sourceInDoubt
		}
	}
	return ""
}

// listHolders returns the ModelDistributions. It adds the deleted ones whose retained image has a source,
// so that those images are treated as they were before the deletion.
func listHolders(ctx context.Context, from client.Reader, how ...client.ListOption) ([]v1alpha1.ModelDistribution, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var list v1alpha1.ModelDistributionList
	var images shoalv1alpha1.RetainedImageList
	err := errors.Join(from.List(ctx, &list, how...), from.List(ctx, &images, how...))
	for i := range images.Items {
		if md, hasSource := registries.RetainedDistribution(&images.Items[i]); hasSource {
			md.Status.Registries = []v1alpha1.RegistryStatus{
				{Reference: registries.BuiltInLocation(md).Reference(), State: v1alpha1.RegistrySynced},
			}
			list.Items = append(list.Items, *md)
		}
	}
	return list.Items, err
}

func (k *Keeper) canPackAgain(ctx context.Context, md *v1alpha1.ModelDistribution) bool {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	err := k.cfg.CheckSource(ctx, md)
	if err != nil {
		k.cfg.Log.Warn("the built-in registry keeps its disk: a model may not be packed again",
			"model", md.Namespace+"/"+md.Name, "error", err)
	}
	return err == nil
}
