package hub

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/workqueue"
	"oras.land/oras-go/v2/errdef"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// This loop gives each image in the built-in registry a RetainedImage while it has no ModelDistribution, and
// deletes the image if that object asks for it. A request names the image, and no object. Losing an object is
// harmless: its image stays, and gets a new one.

type requestQueue = workqueue.TypedRateLimitingInterface[ctrl.Request]

func imageRequest(name string) ctrl.Request {
	return ctrl.Request{NamespacedName: client.ObjectKey{Name: name}}
}

func (h *reconciler) addRetainedLoop(mgr ctrl.Manager) error {
	enqueue := func(o client.Object, q requestQueue) {
		if image, ok := o.(*shoalv1alpha1.RetainedImage); ok {
			q.Add(imageRequest(image.Spec.Image.Name))
		}
	}
	ofObjects := handler.Funcs{
		CreateFunc: func(_ context.Context, e event.CreateEvent, q requestQueue) { enqueue(e.Object, q) },
		UpdateFunc: func(_ context.Context, e event.UpdateEvent, q requestQueue) { enqueue(e.ObjectNew, q) },
		DeleteFunc: func(_ context.Context, e event.DeleteEvent, q requestQueue) {
			if image, ok := e.Object.(*shoalv1alpha1.RetainedImage); ok {
				h.lostRetained.Put(image.Spec.Image.Name, image, time.Now())
			}
			enqueue(e.Object, q)
		},
	}
	ofDistributions := handler.EnqueueRequestsFromMapFunc(func(_ context.Context, o client.Object) []ctrl.Request {
		if md, ok := o.(*v1alpha1.ModelDistribution); ok && md.Status.BuiltInImage != "" {
			return []ctrl.Request{imageRequest(registries.RetainedImageName(md))}
		}
		return nil
	})
	listed := make(chan event.TypedGenericEvent[string])
	ofRegistry := handler.TypedEnqueueRequestsFromMapFunc(func(_ context.Context, name string) []ctrl.Request {
		return []ctrl.Request{imageRequest(name)}
	})
	return errors.Join(
		mgr.Add(manager.RunnableFunc(func(ctx context.Context) error { return h.listImages(ctx, listed) })),
		ctrl.NewControllerManagedBy(mgr).Named("retainedimage").
			Watches(&shoalv1alpha1.RetainedImage{}, ofObjects).
			Watches(&v1alpha1.ModelDistribution{}, ofDistributions, builder.WithPredicates(predicate.Funcs{UpdateFunc: affectsConflicts})).
			WatchesRawSource(source.Channel(listed, ofRegistry)).
			Complete(reconcile.Func(h.reconcileRetained)),
	)
}

// listImages sends the names of all images after each start of the registry, until ctx ends. That finds those
// of a lost cluster, and those whose object was deleted while the hub was down.
func (h *reconciler) listImages(ctx context.Context, to chan<- event.TypedGenericEvent[string]) error {
	var listedRun string
	for pause := builtInRetry; retry.SleepAbout(ctx, pause); {
		state := h.builtIn.state()
		if pause = builtInInterval; !state.answers || state.run == listedRun {
			continue
		}
		names, err := h.cfg.BuiltIn.Client.Images(ctx)
		if err != nil {
			h.cfg.Log.Warn("cannot look for images without a ModelDistribution", "error", err)
			pause = h.cfg.RecheckInterval
			continue
		}
		for _, name := range names {
			select {
			case to <- event.TypedGenericEvent[string]{Object: name}:
			case <-ctx.Done():
				return nil
			}
		}
		listedRun = state.run
	}
	return nil
}

func (h *reconciler) reconcileRetained(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	name := req.Name
	objects, err := h.retainedAs(ctx, h.client, name)
	if err != nil {
		return ctrl.Result{}, err
	}
	all, err := h.listDistributions(ctx, client.InNamespace(registries.RetainedNamespace(name)))
	if err != nil {
		return ctrl.Result{}, err
	}
	isNamed := slices.ContainsFunc(all, func(md v1alpha1.ModelDistribution) bool { return namesImage(&md, name) })
	switch {
	case hasOwner(name, all):
		for _, image := range objects {
			err = errors.Join(err, h.removeRetained(ctx, image))
		}
		return ctrl.Result{}, err
	case len(objects) == 0 && isNamed: // its packing or its deletion causes another request
		return ctrl.Result{}, nil
	case !h.builtIn.state().answers:
		return ctrl.Result{RequeueAfter: laterInterval}, nil
	case len(objects) == 0:
		return ctrl.Result{}, h.adoptStray(ctx, name)
	}
	next := h.cfg.RecheckInterval
	for _, image := range objects {
		if err = errors.Join(err, h.followRetained(ctx, image)); image.Spec.Delete {
			next = laterInterval
		}
	}
	if err != nil {
		return ctrl.Result{}, err
	}
	return ctrl.Result{RequeueAfter: next}, nil
}

// findTagged calls found unless the built-in registry lacks the tag of an image.
func (h *reconciler) findTagged(ctx context.Context, name string, found func(*registry.Repository, ocispec.Descriptor)) error {
	repository, tag, _ := strings.Cut(name, ":")
	repo, err := h.packer.Registries.Open(ctx, registries.RetainedNamespace(name), registries.Location{Host: builtin.Host, Repository: repository})
	if err != nil {
		return err
	}
	defer repo.Close()
	tagged, err := repo.Resolve(ctx, tag)
	if err == nil {
		found(repo, tagged)
	} else if !errors.Is(err, errdef.ErrNotFound) {
		return err
	}
	return nil
}

// adoptStray creates the object of an image that has none. If a namespace has just taken the object with it,
// the new one says the same. Otherwise nothing is known about the source, so only a person deletes the image.
func (h *reconciler) adoptStray(ctx context.Context, name string) error {
	deleted, err := h.imagesOfLater(ctx)
	goesAnyway := func(image imageInUse) bool { return registries.RetainedImageName(&image.Object) == name }
	if err != nil || slices.ContainsFunc(deleted, goesAnyway) {
		return err
	}
	var image *shoalv1alpha1.RetainedImage
	err = h.findTagged(ctx, name, func(repo *registry.Repository, tagged ocispec.Descriptor) {
		if lost, _, ok := h.lostRetained.Get(name, time.Now()); ok && lost.Spec.Image.Digest == tagged.Digest.String() {
			image = lost.DeepCopy()
			return
		}
		image = &shoalv1alpha1.RetainedImage{Status: shoalv1alpha1.RetainedImageStatus{LastCopy: errUnknownOrigin.Error()}}
		image.Spec.Image = shoalv1alpha1.StoredImage{Name: name, Digest: tagged.Digest.String(), Since: metav1.Now()}
		image.Spec.Image.Bytes, _ = packing.ImageBytes(ctx, repo, tagged) // a damaged image has to be listed, too
	})
	if err != nil || image == nil {
		return err
	}
	image.Spec.Delete, image.Status.Deleted = false, false // that request may be from before the image came back
	return h.createRetained(ctx, image)
}

// followRetained removes an object whose image is gone, and deletes the image if the object asks for that.
func (h *reconciler) followRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) error {
	var isStored bool
	err := h.findTagged(ctx, image.Spec.Image.Name, func(_ *registry.Repository, tagged ocispec.Descriptor) {
		isStored = tagged.Digest.String() == image.Spec.Image.Digest
	})
	switch {
	case err != nil:
		return err
	case !isStored:
		return h.removeOfGoneImage(ctx, image)
	case !image.Spec.Delete:
		return nil
	}
	status := image.Status
	if status.WaitsFor, err = h.deleteRetained(ctx, image); err != nil {
		status.WaitsFor = lastCopyText(err)
	}
	if status.WaitsFor == "" {
		return nil
	}
	return errors.Join(err, h.setRetainedStatus(ctx, image, status))
}

// deleteRetained ends a version, as deletionPolicy Delete would have, or returns why that has to wait.
func (h *reconciler) deleteRetained(ctx context.Context, image *shoalv1alpha1.RetainedImage) (waitsFor string, _ error) {
	md, _ := registries.RetainedDistribution(image)
	all, err := listFrom(ctx, h.apiServer, client.InNamespace(md.Namespace)) // the cache may lack a new object
	if err != nil {
		return "", err
	}
	if hasOwner(image.Spec.Image.Name, all) {
		return "", h.removeRetained(ctx, image)
	}
	if reader := h.whoReads(ctx, image, all); reader != "" {
		return reader, nil
	}
	err = h.withStore(ctx, md, onlyLocation(md), func(s record.Store) error {
		stored, err := s.Read(ctx)
		if stored != nil { // a lost cluster may have refreshed the model
			md.Status.Earlier = stored.Earlier
		}
		return err
	})
	if err != nil {
		return "", err
	}
	if err := h.forgetImages(ctx, md, onlyLocation(md)); err != nil {
		return "", err
	}
	if err := h.removeRecord(ctx, md, onlyLocation(md)); err != nil {
		return "", err
	}
	h.cfg.Log.InfoContext(ctx, "deleting a retained image, as a person has asked", "image", image.Spec.Image.Name)
	return "", h.untagRetained(ctx, image)
}
