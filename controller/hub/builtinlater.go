package hub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// A deleted ModelDistribution goes at once, but its claims stay while Pods use them, and new Pods can mount them. So even an
// image that is not retained has to stay in the built-in registry until then. A ConfigMap in the hub's namespace remembers it.
// It also allows a new object to move the image's tag. All images in the fleet's registry are freed this way.

const (
	laterLabel, laterKey = "shoal.dev/delete-later", "image.json"
	// laterInterval is how often the hub looks whether the Pods have ended, while there is such an image.
	laterInterval = 5 * time.Second
)

// imageInUse is the content of the ConfigMap.
type imageInUse struct {
	// Object has the parts of the deleted ModelDistribution that name its image and its source.
	Object v1alpha1.ModelDistribution `json:"object"`
	// Clusters are those in which Pods used it.
	Clusters []string `json:"clusters"`
}

func (h *reconciler) laterNamespace() string {
	if h.cfg.BuiltIn != nil {
		return h.cfg.BuiltIn.Namespace
	}
	return h.cfg.Namespace
}

// freeLater remembers to delete md's image when its ModelReplicas have left the clusters.
func (h *reconciler) freeLater(ctx context.Context, md *v1alpha1.ModelDistribution, inUse []string) error {
	raw, err := json.Marshal(imageInUse{Clusters: inUse, Object: v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: md.Namespace, Name: md.Name, UID: md.UID, CreationTimestamp: md.CreationTimestamp},
		Spec:       md.Spec,
		Status:     v1alpha1.ModelDistributionStatus{Digest: md.Status.Digest, Recorded: md.Status.Recorded, Earlier: md.Status.Earlier},
	}})
	if err != nil {
		return err
	}
	defer h.hasImagesInUse.Store(true)
	return client.IgnoreAlreadyExists(h.client.Create(ctx, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: h.laterNamespace(), Name: "shoal-image-" + string(md.UID), Labels: map[string]string{laterLabel: "true"},
		},
		Data: map[string]string{laterKey: string(raw)},
	}))
}

// freeUnusedImages deletes the images of freeLater, until ctx ends. It sends no requests while there are none.
func (h *reconciler) freeUnusedImages(ctx context.Context) error {
	// Until the inventory knows its clusters, they all look removed.
	if h.cfg.Clusters == nil || h.cfg.Clusters.Source(nil).WaitForSync(ctx) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	h.hasImagesInUse.Store(true) // perhaps, from before a restart
	var failing bool
	for retry.SleepAbout(ctx, laterInterval) {
		if !h.hasImagesInUse.Swap(false) {
			continue
		}
		var list corev1.ConfigMapList
		err := h.apiServer.List(ctx, &list, client.InNamespace(h.laterNamespace()), client.HasLabels{laterLabel})
		for i := range list.Items {
			err = errors.Join(err, h.freeIfUnused(ctx, &list.Items[i]))
		}
		if err != nil || len(list.Items) > 0 {
			h.hasImagesInUse.Store(true)
		}
		if err != nil && !failing && ctx.Err() == nil {
			h.cfg.Log.Warn("cannot free the images of deleted ModelDistributions", "error", err)
		}
		failing = err != nil
	}
	return nil
}

func (h *reconciler) freeIfUnused(ctx context.Context, note *corev1.ConfigMap) error {
	var image imageInUse
	if err := json.Unmarshal([]byte(note.Data[laterKey]), &image); err != nil {
		return fmt.Errorf("the ConfigMap %s/%s is damaged, so delete it: %w", note.Namespace, note.Name, err)
	}
	if h.mayBeUsed(ctx, &image) {
		return nil
	}
	// The cache may lack a new object that has taken the image over.
	all, err := listFrom(ctx, h.apiServer, client.InNamespace(image.Object.Namespace))
	if err != nil {
		return err
	}
	switch {
	case isInFleet(&image.Object):
		err = h.freeInFleet(ctx, &image.Object, all)
	case !h.builtIn.state().answers || isAwaited(&image.Object, all):
		return nil
	default:
		err = h.freeBuiltIn(ctx, &image.Object, all, true)
	}
	if err != nil {
		return err
	}
	return client.IgnoreNotFound(h.client.Delete(ctx, note))
}

// isAwaited reports whether an object that is not packed yet may need md's image.
func isAwaited(md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) bool {
	return hasHeir(md, all) || isBeingCopied(md, all)
}

// hasHeir reports whether only objects that are not packed yet share md's place. They may keep md's image, replace it,
// or be deleted first.
func hasHeir(md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) bool {
	sharers := sharersOf(md, all)
	return len(sharers) > 0 && !slices.ContainsFunc(sharers, isPacked)
}

func isPacked(md *v1alpha1.ModelDistribution) bool { return md.Status.Digest != "" }

func (h *reconciler) mayBeUsed(ctx context.Context, image *imageInUse) bool {
	return h.clusters != nil && slices.ContainsFunc(image.Clusters, func(cluster string) bool {
		replica, err := h.clusters.Replica(ctx, cluster, replicaName(&image.Object))
		if err != nil {
			hasLeftFleet := clusters.ReasonOf(err) == clusters.Unknown
			return !apierrors.IsNotFound(err) && !hasLeftFleet
		}
		return !replica.DeletionTimestamp.IsZero() // otherwise it is that of a new object
	})
}

// imagesOfLater returns the images of freeLater.
func (h *reconciler) imagesOfLater(ctx context.Context) (all []imageInUse, _ error) {
	var notes corev1.ConfigMapList
	err := h.apiServer.List(ctx, &notes, client.InNamespace(h.laterNamespace()), client.HasLabels{laterLabel})
	for _, note := range notes.Items {
		var image imageInUse
		if json.Unmarshal([]byte(note.Data[laterKey]), &image) == nil { // freeIfUnused reports a damaged one
			all = append(all, image)
		}
	}
	return all, err
}

// inheritsTag reports whether a packing may move md's tag in the built-in registry. An object that follows its source
// may, unless a person's copy needs the image. Others may replace an image of freeLater, if they take its claims over or
// if its Pods have ended. A retained image has rules of its own.
func (h *reconciler) inheritsTag(ctx context.Context, md *v1alpha1.ModelDistribution) (bool, error) {
	name := registries.RetainedImageName(md)
	kept, err := h.retainedAs(ctx, h.apiServer, name)
	if err != nil {
		return false, err
	}
	if len(kept) > 0 && kept[0].Spec.Image.Record != "" && !registries.IsUpload(md) {
		return h.mayReplaceRetained(ctx, md, kept[0]), nil
	}
	if followsSource(md) {
		all, err := h.listDistributions(ctx)
		return err == nil && !slices.ContainsFunc(sharersOf(md, all), isPacked), err
	}
	var tagged string
	err = h.findTagged(ctx, name, func(_ *registry.Repository, desc ocispec.Descriptor) { tagged = desc.Digest.String() })
	if err != nil || tagged == "" {
		return false, err
	}
	later, err := h.imagesOfLater(ctx)
	return slices.ContainsFunc(later, func(image imageInUse) bool {
		deleted := &image.Object
		if registries.RetainedImageName(deleted) != name || deleted.Status.Digest != tagged {
			return false
		}
		takesClaimsOver := deleted.Name == md.Name
		return takesClaimsOver || !h.mayBeUsed(ctx, &image)
	}), err
}
