// Package byname provides the models that Pods name in the annotation shoal.dev/use. Package controller adds it to each
// member.
//
// Admission gives a Pod a claim that may not exist yet (admit.go). A loop creates an ordinary ModelDistribution for that
// claim, within the operator's limits (plan.go), and frees it when it has been unused for some time (idle.go). It
// leaves a person's ModelDistributions alone, and keeps all of its state in these objects.
// Pods that have missed their admission can be evicted (evict.go).
package byname

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/workqueue"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// Controller is the admission and the loop.
type Controller struct {
	cfg       Config
	client    client.Client
	apiServer client.Reader
	cache     client.Reader  // of all claims, see keepFields
	pods      podview.Lister // those that matter
	podEvents podEvents
	evictor   evictor
	standby   bool // see NewStandby
}

// Add adds the loop to a manager. If cfg allows no namespace, it only tells new Pods that their annotation has no
// effect. That needs no rights besides those of a member.
func Add(mgr ctrl.Manager, cfg Config) (*Controller, error) {
	pods, err := podview.New(mgr, "byname", func(p *corev1.Pod) bool {
		return matters(p) && !podview.HasEnded(p) && (len(cfg.Namespaces) > 0 || p.Status.Phase == corev1.PodPending)
	})
	if err != nil {
		return nil, err
	}
	objects, err := cache.New(mgr.GetConfig(), cache.Options{ // it watches nothing until it is used
		HTTPClient: mgr.GetHTTPClient(), Scheme: mgr.GetScheme(), Mapper: mgr.GetRESTMapper(),
		DefaultTransform: keepFields, DefaultUnsafeDisableDeepCopy: new(true),
	})
	if err != nil {
		return nil, err
	}
	c := &Controller{
		cfg: cfg, client: mgr.GetClient(), apiServer: mgr.GetAPIReader(), cache: objects, pods: pods, evictor: newEvictor(),
		podEvents: podEvents{recorder: mgr.GetEventRecorder("shoal-member"), told: map[toldNote]time.Time{}},
	}
	changes := handler.Funcs{
		CreateFunc: func(_ context.Context, e event.CreateEvent, q queue) { enqueue(q, e.Object, false) },
		UpdateFunc: func(_ context.Context, e event.UpdateEvent, q queue) {
			enqueue(q, e.ObjectNew, isOriginal(e.ObjectOld) && !isOriginal(e.ObjectNew))
		},
		DeleteFunc: func(_ context.Context, e event.DeleteEvent, q queue) { enqueue(q, e.Object, isOriginal(e.Object)) },
	}
	build := ctrl.NewControllerManagedBy(mgr).Named("byname").WatchesRawSource(pods.Changes(changes))
	if len(cfg.Namespaces) > 0 {
		build = build.Watches(&v1alpha1.ModelDistribution{}, changes).
			WatchesRawSource(source.Kind[client.Object](objects, &corev1.PersistentVolumeClaim{}, changes))
	}
	return c, errors.Join(mgr.Add(objects), build.Complete(c))
}

type queue = workqueue.TypedRateLimitingInterface[ctrl.Request]

// gatherTime lets one reconciliation see many of the Pods that are created together.
const gatherTime = 100 * time.Millisecond

// enqueue asks for a reconciliation of o's namespace, if o has to do with the annotation, or was an original until now.
func enqueue(q queue, o client.Object, wasOriginal bool) {
	if matters(o) || wasOriginal {
		q.AddAfter(ctrl.Request{NamespacedName: client.ObjectKey{Name: o.GetNamespace()}}, gatherTime)
	}
}

func matters(o client.Object) bool {
	if pod, ok := o.(*corev1.Pod); ok {
		return pod.Annotations[modeluse.Annotation] != "" || len(claimsOf(pod)) > 0 || isInGroup(pod)
	}
	return modeluse.IsClaimName(o.GetName())
}

// isOriginal reports whether o is a person's ModelDistribution with an image in the built-in registry, which Pods may name.
func isOriginal(o client.Object) bool {
	md, ok := o.(*v1alpha1.ModelDistribution)
	return ok && !matters(md) && md.Status.BuiltInImage != "" && md.Status.Digest != "" && md.DeletionTimestamp.IsZero()
}

// keepFields removes what this package does not read from claims.
func keepFields(o any) (any, error) {
	if c, ok := o.(*corev1.PersistentVolumeClaim); ok {
		identity := metav1.ObjectMeta{
			Namespace: c.Namespace, Name: c.Name, UID: c.UID, ResourceVersion: c.ResourceVersion,
			CreationTimestamp: c.CreationTimestamp, DeletionTimestamp: c.DeletionTimestamp,
		}
		spec := corev1.PersistentVolumeClaimSpec{VolumeName: c.Spec.VolumeName, Resources: c.Spec.Resources}
		return &corev1.PersistentVolumeClaim{ObjectMeta: identity, Spec: spec}, nil
	}
	return o, nil
}

// retryAfter is the pause after a write that has failed.
const retryAfter = 5 * time.Second

// Reconcile implements reconcile.Reconciler. The request names a namespace.
func (c *Controller) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	in, err := c.read(ctx, request.Name, c.client)
	if err != nil {
		return ctrl.Result{}, err
	}
	todo := plan(&c.cfg, in, time.Now())
	if len(todo.create)+len(todo.change)+len(todo.remove) > 0 {
		// The cache may lack the last writes, and the limits would not hold.
		in, err = c.read(ctx, request.Name, c.apiServer)
		if err != nil {
			return ctrl.Result{}, err
		}
		todo = plan(&c.cfg, in, time.Now())
	}
	var pauses []time.Duration
	for name, err := range c.write(ctx, todo) {
		ctrl.LoggerFrom(ctx).Error(err, "cannot write a ModelDistribution for Pods", "model", name)
		pauses = append(pauses, retryAfter)
		for i := range in.pods {
			if pod := &in.pods[i]; slices.Contains(claimsOf(pod), name) {
				todo.notes = append(todo.notes, describeWriteError(pod, name, err))
			}
		}
	}
	if c.podEvents.record(todo.notes, time.Now()) {
		pauses = append(pauses, time.Second)
	}
	if c.cfg.Enforce && c.evictMissed(ctx, in.pods) {
		pauses = append(pauses, firstRoundPause)
	}
	if len(todo.notes) > 0 {
		pauses = append(pauses, repeatAfter)
	}
	if !todo.next.IsZero() {
		pauses = append(pauses, max(time.Until(todo.next), gatherTime))
	}
	if len(pauses) == 0 {
		return ctrl.Result{}, nil
	}
	return ctrl.Result{RequeueAfter: slices.Min(pauses)}, nil
}

// read returns the objects of a namespace that matter. The ModelDistributions come from modelsFrom.
func (c *Controller) read(ctx context.Context, name string, modelsFrom client.Reader) (namespace, error) {
	var pods corev1.PodList
	var claims corev1.PersistentVolumeClaimList
	var models v1alpha1.ModelDistributionList
	var err error
	if c.cfg.checkNamespace(name) == nil {
		err = errors.Join(modelsFrom.List(ctx, &models, client.InNamespace(name)), c.cache.List(ctx, &claims, client.InNamespace(name)))
	}
	err = errors.Join(err, c.pods.List(ctx, &pods, client.InNamespace(name), client.UnsafeDisableDeepCopy))
	originals := map[string]bool{}
	for i := range models.Items {
		if md := &models.Items[i]; isOriginal(md) {
			originals[md.Status.Digest] = true
		}
	}
	in := namespace{
		name: name, claims: claims.Items, pods: pods.Items, originals: originals,
		models: slices.DeleteFunc(models.Items, func(md v1alpha1.ModelDistribution) bool { return !matters(&md) }),
	}
	slices.SortFunc(in.pods, func(a, b corev1.Pod) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	needsRoom := func(md v1alpha1.ModelDistribution) bool { return md.Status.NeededBytes > 0 || failure(&md) != nil }
	if err == nil && slices.ContainsFunc(in.models, needsRoom) {
		in.registry, err = c.readRegistry(ctx)
	}
	return in, err
}

func (c *Controller) readRegistry(ctx context.Context) (r registry, err error) {
	key := client.ObjectKey{Namespace: c.cfg.Namespace, Name: builtin.Name}
	claim, err := find(ctx, c.cache, key, &corev1.PersistentVolumeClaim{})
	if claim != nil && claim.Spec.VolumeName != builtin.Name { // that volume is the disk of a node
		r.volume = claim.Spec.Resources.Requests.Storage().Value()
	}
	var models v1alpha1.ModelDistributionList
	err = errors.Join(err, c.client.List(ctx, &models, client.UnsafeDisableDeepCopy))
	for i := range models.Items {
		if status := &models.Items[i].Status; status.BuiltInImage != "" {
			r.stored += status.Bytes
		}
	}
	return r, err
}

// write carries out a plan, and returns the errors by ModelDistribution. It leaves an object alone that has changed
// meanwhile: a person may have taken it over, and the change causes another reconciliation.
func (c *Controller) write(ctx context.Context, todo actions) map[string]error {
	failed := map[string]error{}
	check := func(md *v1alpha1.ModelDistribution, err error) {
		if client.IgnoreNotFound(err) != nil && !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) {
			failed[md.Name] = err
		}
	}
	for _, md := range todo.remove {
		ctrl.LoggerFrom(ctx).Info("deleting a model that no Pod uses", "model", md.Name, "since", md.Annotations[modeluse.UnusedAnnotation])
		check(md, c.client.Delete(ctx, md, client.Preconditions{UID: &md.UID, ResourceVersion: &md.ResourceVersion}))
	}
	for _, ch := range todo.change {
		check(ch.to, c.client.Patch(ctx, ch.to, client.MergeFromWithOptions(ch.from, client.MergeFromWithOptimisticLock{})))
	}
	for _, md := range todo.create {
		check(md, c.client.Create(ctx, md))
	}
	return failed
}
