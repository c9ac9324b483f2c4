// Package registrypod gives the Pod of the built-in registry a volume, and replaces that Pod. `shoal controller` runs it.
//
// Helm cannot choose the volume: `helm template` does not see the cluster's StorageClasses, and a class can exist without
// working. For the same reason, the StatefulSet has the strategy OnDelete, for which Helm does not wait. So an upgrade
// succeeds even if the registry gets no volume.
//
// Only a volume on a node's disk is ever given up, and only if all its images can be had again. plan.go has the rules.
// A registry in a bucket gets no volume, and one that it had stays untouched.
package registrypod

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// busyInterval is the time between two checks while the registry starts, and idleInterval while it runs.
	busyInterval, idleInterval = time.Second, 5 * time.Second
	checkTimeout               = 30 * time.Second
)

// Config describes the volume that the registry should have.
type Config struct {
	Namespace string
	Size      resource.Quantity
	// KeepSize applies Size only to a new volume.
	KeepSize bool
	// Class is a StorageClass. "" means the default one, or the disk of a node if that gives no volume.
	Class string
	// NodeDisk chooses the disk of a node, even if the default StorageClass works. It needs HasPeers, and no Class.
	NodeDisk bool
	// HasPeers means that peers run in this cluster. Their CSI driver provides the disk of a node.
	HasPeers bool
	// Patience is how long the registry waits for a node that is down or cordoned. Default: builtin.DefaultPatience.
	Patience time.Duration
	// Images returns the images that the registry has, as REPOSITORY:TAG.
	Images func(context.Context) ([]string, error)
	// IsGone reports whether the registry answers a request for such an image with "not found".
	IsGone func(ctx context.Context, image string) bool
	// CheckSource returns an error unless the source of a model still has the files that were packed.
	CheckSource func(context.Context, *v1alpha1.ModelDistribution) error
	Log         *slog.Logger
}

// Keeper looks after the registry's Pod and volume.
type Keeper struct {
	cfg     Config
	reader  client.Reader // without a cache, which would need the right to list
	cache   client.Reader // for ModelDistributions
	writer  client.Writer
	storage atomic.Pointer[builtin.Storage]
	review  review // the last one, while the node with the disk is away
}

// Add adds a Keeper to a manager.
func Add(mgr manager.Manager, cfg Config) (*Keeper, error) {
	k := &Keeper{cfg: cfg, reader: mgr.GetAPIReader(), cache: mgr.GetCache(), writer: mgr.GetClient()}
	k.storage.Store(&builtin.Storage{})
	return k, mgr.Add(k)
}

// Storage returns the result of the last check.
func (k *Keeper) Storage() builtin.Storage { return *k.storage.Load() }

// Start implements manager.Runnable.
func (k *Keeper) Start(ctx context.Context) error {
	for {
		pause := idleInterval
		if k.check(ctx) {
			pause = busyInterval
		}
		if !retry.SleepAbout(ctx, pause) {
			return nil
		}
	}
}

// check does the next step, and reports whether another one may follow soon.
func (k *Keeper) check(ctx context.Context) (busy bool) {
	o := k.takeStep(ctx)
	if o.needsReview { // it may take long, so the next check reads the objects again before it acts on the result
		askSources := mustAskSources(k.cfg, o)
		objection := k.findObjection(ctx, askSources)
		k.review = review{ended: time.Now(), askedSources: askSources, objection: objection}
	}
	isStarting := k.Storage().Problem == "" && !o.isRunning()
	awaitsTie := o.isUntied() && o.isScheduled()
	return o.needsReview || isStarting || awaitsTie
}

// takeStep reads the objects, and does what plan says.
func (k *Keeper) takeStep(ctx context.Context) objects {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	before := k.Storage()
	storage := before
	o, err := k.observe(ctx)
	if err == nil {
		if o.nodeTrouble() == "" {
			k.review = review{}
		}
		o.record = k.nextRecord(ctx, o)
		o.diskStays, o.needsReview = whyDiskStays(k.cfg, o, k.review)
		storage = describe(k.cfg, o)
		if todo := plan(k.cfg, o); todo != nil {
			err = k.apply(ctx, todo)
		}
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		storage.Problem = err.Error()
	}
	if storage.Problem != "" && storage.Problem != before.Problem {
		k.cfg.Log.Warn("the built-in registry has a problem", "error", storage.Problem)
	}
	k.storage.Store(&storage)
	return o
}

// observe reads the objects.
func (k *Keeper) observe(ctx context.Context) (o objects, err error) {
	o.now = time.Now()
	var errs [6]error
	o.set, errs[0] = kube.Get[appsv1.StatefulSet](ctx, k.reader, k.cfg.Namespace, builtin.Name)
	o.pod, errs[1] = kube.Get[corev1.Pod](ctx, k.reader, k.cfg.Namespace, builtin.Pod)
	o.claim, errs[2] = kube.Get[corev1.PersistentVolumeClaim](ctx, k.reader, k.cfg.Namespace, builtin.Name)
	volume := builtin.Name
	if o.claim != nil && o.claim.Spec.VolumeName != "" {
		volume = o.claim.Spec.VolumeName
	}
	o.volume, errs[3] = kube.Get[corev1.PersistentVolume](ctx, k.reader, "", volume)
	if o.wantsStorage(inBucket) {
		o.hasUnusedClaim, o.claim, o.volume = o.claim != nil, nil, nil
	}
	if node := o.nodeName(); node != "" {
		o.node, errs[4] = kube.Get[corev1.Node](ctx, k.reader, "", node)
		if o.onNodeDisk() && !o.isRunning() {
			o.drivers, errs[5] = kube.Get[storagev1.CSINode](ctx, k.reader, "", node)
		}
	}
	return o, errors.Join(errs[:]...)
}

func (k *Keeper) apply(ctx context.Context, todo *step) (err error) {
	switch {
	case todo.create != nil:
		err = k.writer.Create(ctx, todo.create)
	case todo.change != nil:
		err = k.writer.Patch(ctx, todo.change, client.MergeFromWithOptions(todo.before, client.MergeFromWithOptimisticLock{}))
	case todo.force:
		err = kube.Delete(ctx, k.writer, todo.remove, client.GracePeriodSeconds(0))
	default:
		err = kube.Delete(ctx, k.writer, todo.remove)
	}
	switch {
	case apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err): // the next check sees the change
		return nil
	case err != nil:
		return fmt.Errorf("cannot %s: %w", todo.what, err)
	}
	k.cfg.Log.Info("changed the built-in registry", "step", todo.what)
	return nil
}
