package hub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube"
)

// With deletionPolicy Retain, an image in the built-in registry outlasts its ModelDistribution, and a
// RetainedImage stands for it (ADR 54). This file creates that object, and gives the image up if another
// model needs its room or its tag. retainedloop.go keeps the objects true, and carries out people's deletions.

var (
	errUploaded      = errors.New("it was uploaded, or copied from another image in this registry")
	errUnknownOrigin = errors.New("the hub has not seen the deletion of its ModelDistribution")
)

// retainsImage reports whether the deletion of an object leaves its image in the built-in registry.
func retainsImage(spec *v1alpha1.ModelDistributionSpec, o observed) bool {
	return o.builtIn.keepsImage() && o.packed != "" && spec.DeletionPolicy != v1alpha1.DeletionDelete
}

// retain records the image of a deleted object, and whether its source can give it again. It has to ask now,
// because the source's Secret may be gone when the room is needed.
func (h *reconciler) retain(ctx context.Context, md *v1alpha1.ModelDistribution, inUse []string) error {
	var isStored bool
	err := h.withStore(ctx, md, registries.BuiltInLocation(md), func(s record.Store) (err error) {
		isStored, err = s.Has(ctx, md.Status.Digest)
		return err
	})
	if err != nil || !isStored {
		return err
	}
	image := &shoalv1alpha1.RetainedImage{Spec: shoalv1alpha1.RetainedImageSpec{Image: registries.DescribeRetained(md, inUse, time.Now())}}
	image.Status.LastCopy = "its source was not asked"      // there is no earlier answer that could stand
	limited, cancel := context.WithTimeout(ctx, sourceTime) // the deletion waits
	defer cancel()
	image.Status.LastCopy = lastCopyText(h.checkRetained(limited, image))
	earlier, err := h.retainedAs(ctx, h.apiServer, image.Spec.Image.Name)
	for _, outdated := range earlier {
		err = errors.Join(err, h.removeRetained(ctx, outdated))
	}
	if err != nil {
		return err
	}
	if err := h.createRetained(ctx, image); err != nil || image.Status.LastCopy == "" {
		return err
	}
	h.reportLeftover(ctx, md, "ImageRetained", fmt.Sprintf("the built-in registry keeps the image until you run "+
		"shoal delete-image %s. It may be the last copy: %s", image.Spec.Image.Name, image.Status.LastCopy))
	return nil
}

func lastCopyText(err error) string {
	if err == nil {
		return ""
	}
	return conditions.Shorten(conditions.OneLine(err))
}

// checkRetained returns nil if a retained image can be packed again. Once its Secret is gone, the source's
// last answer stands, or has to be the same without a login.
func (h *reconciler) checkRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) error {
	stored := image.Spec.Image
	secret := client.ObjectKey{Namespace: registries.RetainedNamespace(stored.Name), Name: stored.Secret}
	if stored.Secret != "" && apierrors.IsNotFound(h.apiServer.Get(ctx, secret, &corev1.Secret{})) {
		if image.Status.LastCopy == "" {
			return nil
		}
		image = image.DeepCopy()
		image.Spec.Image.Secret = ""
	}
	md, hasSource := registries.RetainedDistribution(image)
	if !hasSource {
		return errUploaded
	}
	if err := h.checkPacking(md, onlyLocation(md)); err != nil {
		return err
	}
	return h.packer.CheckRepackable(ctx, packing.NewTask(md, onlyLocation(md)), record.ImageOf(md))
}

// recheckRetained is checkRetained, and saves the result: a later call must not rely on an older answer.
func (h *reconciler) recheckRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) error {
	limited, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	err := h.checkRetained(limited, image)
	status := image.Status
	status.LastCopy = lastCopyText(err)
	return errors.Join(err, h.setRetainedStatus(ctx, image, status))
}

func (h *reconciler) setRetainedStatus(ctx context.Context, image *shoalv1alpha1.RetainedImage, status shoalv1alpha1.RetainedImageStatus) error {
	if image.Status == status {
		return nil
	}
	before := image.DeepCopy()
	image.Status = status
	return h.client.Patch(ctx, image, client.MergeFrom(before))
}

// createRetained creates the object in the image's namespace. If that is gone or refuses it, Shoal's own gets it.
func (h *reconciler) createRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) (err error) {
	for _, key := range h.retainedKeys(image.Spec.Image.Name) {
		image.ObjectMeta = metav1.ObjectMeta{
			Namespace: key.Namespace, Name: key.Name,
			Labels: map[string]string{kube.NoBackupLabel: "true"}, // a restore could repeat an old spec.delete
		}
		if err = client.IgnoreAlreadyExists(h.client.Create(ctx, image)); err == nil {
			return nil
		}
	}
	return fmt.Errorf("create its RetainedImage: %w", err)
}

func (h *reconciler) retainedKeys(name string) []client.ObjectKey {
	object := registries.RetainedObjectName(name)
	return slices.Compact([]client.ObjectKey{
		{Namespace: registries.RetainedNamespace(name), Name: object}, {Namespace: h.cfg.BuiltIn.Namespace, Name: object},
	})
}

// retainedAs returns the objects of the image with a name. There is rarely more than one.
func (h *reconciler) retainedAs(ctx context.Context, from client.Reader, name string) (found []*shoalv1alpha1.RetainedImage, _ error) {
	for _, key := range h.retainedKeys(name) {
		image := &shoalv1alpha1.RetainedImage{}
		switch err := from.Get(ctx, key, image); {
		case err == nil:
			found = append(found, image)
		case !apierrors.IsNotFound(err):
			return nil, err
		}
	}
	return found, nil
}

// removeRetained deletes the object, and leaves the registry alone.
func (h *reconciler) removeRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) error {
	return ignoreConflict(client.IgnoreNotFound(h.client.Delete(ctx, image, client.Preconditions{UID: &image.UID})))
}

// namesImage reports whether md has its image in the built-in registry under a name, or wants it there.
func namesImage(md *v1alpha1.ModelDistribution, name string) bool {
	if registries.RetainedImageName(md) != name {
		return false
	}
	b := builtInUse(md)
	return b.isTarget || b.isUpload || b.isLeftover
}

// hasOwner reports whether an object that is not deleted has packed the image with a name, or taken it over.
func hasOwner(name string, all []v1alpha1.ModelDistribution) bool {
	return slices.ContainsFunc(all, func(md v1alpha1.ModelDistribution) bool {
		return isPacked(&md) && md.DeletionTimestamp.IsZero() && namesImage(&md, name)
	})
}

// whoReads returns who may still read a retained image, or "".
func (h *reconciler) whoReads(ctx context.Context, image *shoalv1alpha1.RetainedImage, all []v1alpha1.ModelDistribution) string {
	md, _ := registries.RetainedDistribution(image)
	switch {
	case h.mayBeUsed(ctx, &imageInUse{Object: *md, Clusters: image.Spec.Image.Clusters}):
		return "Pods may still use the claim " + md.Name
	case isBeingCopied(md, all):
		return "another ModelDistribution names the image as its source, and is not packed yet"
	}
	return ""
}

// mayFreeRetained reports whether nothing but a waiting model needs a retained image. all includes the
// objects of its namespace. The model that waits may want the image's own tag for other files.
func (h *reconciler) mayFreeRetained(
	ctx context.Context, image *shoalv1alpha1.RetainedImage, waiter *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution,
) bool {
	name := image.Spec.Image.Name
	mayAdopt := func(md v1alpha1.ModelDistribution) bool { return md.UID != waiter.UID && namesImage(&md, name) }
	hasSource := image.Spec.Image.Record != ""
	return hasSource && !hasOwner(name, all) && !slices.ContainsFunc(all, mayAdopt) && h.whoReads(ctx, image, all) == ""
}

// retainedCandidates returns the retained images that may make room for a model.
func (h *reconciler) retainedCandidates(
	ctx context.Context, waiter *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution,
) (found []candidate, _ error) {
	var list shoalv1alpha1.RetainedImageList
	if err := h.client.List(ctx, &list); err != nil {
		return nil, err
	}
	byNamespace := map[string][]v1alpha1.ModelDistribution{}
	for _, md := range all {
		byNamespace[md.Namespace] = append(byNamespace[md.Namespace], md)
	}
	for i := range list.Items {
		image := &list.Items[i]
		md, _ := registries.RetainedDistribution(image)
		if !h.mayFreeRetained(ctx, image, waiter, byNamespace[md.Namespace]) {
			continue
		}
		c := candidate{imageKey: imageKey{image.UID, md.Status.Digest, false}, md: md, retained: image, worth: spare}
		if c.unusedSince = image.Spec.Image.Since.Time; image.Status.LastCopy != "" {
			c.unusedSince = time.Now() // its source is asked again only if the others are not enough
		}
		found = append(found, c)
	}
	return found, nil
}

// freeRetained gives up an image for the room of a waiting model. Record and signatures stay, so that the
// version gets the same image if it is applied again.
func (h *reconciler) freeRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage, waiter *v1alpha1.ModelDistribution) error {
	md, _ := registries.RetainedDistribution(image)
	all, err := listFrom(ctx, h.apiServer, client.InNamespace(md.Namespace)) // the cache may lack a new object
	if err != nil || !h.mayFreeRetained(ctx, image, waiter, all) {
		return err
	}
	err = h.withStore(ctx, md, onlyLocation(md), func(s record.Store) error { return s.SaveSignatures(ctx, md.Status.Digest) })
	if err != nil {
		return err
	}
	h.cfg.Log.InfoContext(ctx, "a retained image makes room for another model", "image", image.Spec.Image.Name)
	return h.untagRetained(ctx, image)
}

func (h *reconciler) untagRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) error {
	md, _ := registries.RetainedDistribution(image)
	err := h.packer.DeleteTagsOf(ctx, md.Namespace, digest.Digest(md.Status.Digest), registries.Locations(&md.Spec))
	if err != nil {
		return err
	}
	return h.removeOfGoneImage(ctx, image)
}

// removeOfGoneImage first answers a request for the deletion: the object can also vanish while its image stays.
func (h *reconciler) removeOfGoneImage(ctx context.Context, image *shoalv1alpha1.RetainedImage) error {
	if image.Spec.Delete {
		if err := h.setRetainedStatus(ctx, image, shoalv1alpha1.RetainedImageStatus{Deleted: true}); err != nil {
			return client.IgnoreNotFound(err)
		}
	}
	return h.removeRetained(ctx, image)
}

// mayReplaceRetained reports whether a new object may move the tag of a retained image to other files, as
// after a correction of its patterns. The image has to be no last copy, and its Pods are treated as in inheritsTag.
func (h *reconciler) mayReplaceRetained(ctx context.Context, md *v1alpha1.ModelDistribution, image *shoalv1alpha1.RetainedImage) bool {
	deleted, _ := registries.RetainedDistribution(image)
	if adopts := record.Of(deleted).Describes(&md.Spec) && !followsSource(md); adopts {
		return false
	}
	isUsed := deleted.Name != md.Name && h.whoReads(ctx, image, nil) != ""
	return !isUsed && h.recheckRetained(ctx, image) == nil
}
