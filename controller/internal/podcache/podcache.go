// Package podcache gives Pods the compile caches that they name in the annotation shoal.dev/cache. Package controller
// adds it to each member.
//
// Admission prepares a Pod for the versions that may fit, and never refuses it. When the Pod's node and the digest of
// its image are known, a loop writes the choice into an annotation, which the Pod's init container reads. Each Pod gets
// an Event with the result.
package podcache

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/handler"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Config says which Pods get compile caches.
type Config struct {
	// Namespaces are those whose Pods may name a cache. "*" stands for all.
	Namespaces []string
	// Restorer is required if there is a namespace.
	cacheuse.Restorer
}

func (cfg Config) allows(namespace string) bool {
	return slices.Contains(cfg.Namespaces, namespace) || slices.Contains(cfg.Namespaces, "*")
}

// Why a Pod gets no cache.
var (
	notAllowed = compilecache.Choice{
		Skip: "add its namespace to Shoal's chart value compileCaches.namespaces", Needs: problem.Helm,
	}
	denied = compilecache.Choice{
		Skip:  "Shoal may not change this Pod. " + problem.Restore("RoleBinding", "shoal-compile-caches"),
		Needs: problem.Helm,
	}
	missed = compilecache.Choice{
		Skip: "Shoal did not see the annotation when the Pod was created. " +
			"If that happens again, run: shoal doctor",
		Needs: problem.Doctor,
	}
)

// Controller is the admission and the loop.
type Controller struct {
	scheduling.Admitter // adds the models, on which the cache depends

	cfg     Config
	client  client.Client
	events  events.EventRecorder
	told    map[client.ObjectKey]types.UID
	started time.Time
}

// Add adds the loop to a manager. If cfg allows no namespace, it only tells new Pods that their annotation has no effect.
func Add(mgr ctrl.Manager, cfg Config, models scheduling.Admitter) (*Controller, error) {
	pods, err := podview.New(mgr, "podcache", cfg.follows)
	if err != nil {
		return nil, err
	}
	c := &Controller{
		Admitter: models, cfg: cfg, client: mgr.GetClient(),
		events: mgr.GetEventRecorder("shoal-member"), told: map[client.ObjectKey]types.UID{}, started: time.Now(),
	}
	changes := pods.Changes(&handler.EnqueueRequestForObject{})
	return c, ctrl.NewControllerManagedBy(mgr).Named("podcache").WatchesRawSource(changes).Complete(c)
}

func namesCache(pod client.Object) bool { return pod.GetAnnotations()[cacheuse.Annotation] != "" }

// follows reports whether the loop looks at a Pod.
func (cfg Config) follows(pod *corev1.Pod) bool {
	return namesCache(pod) && pod.Spec.NodeName != "" && (len(cfg.Namespaces) > 0 || podview.IsStarting(pod))
}

// AdmitPod implements scheduling.Admitter.
func (c *Controller) AdmitPod(ctx context.Context, pod *corev1.Pod, namespace string) (warnings []string, err error) {
	if warnings, err = c.Admitter.AdmitPod(ctx, pod, namespace); err != nil || !namesCache(pod) {
		return warnings, err
	}
	if !c.cfg.allows(namespace) {
		return append(warnings, compilecache.Skipped+notAllowed.Skip+notAllowed.Needs.Note()), nil
	}
	delete(pod.Annotations, cacheuse.ChoiceAnnotation) // the Pod may be a copy of another one
	if engine, _ := cacheuse.Injected(&pod.Spec); engine != nil {
		return warnings, nil
	}
	offer, err := c.offerFor(ctx, pod, namespace)
	if err == nil {
		err = offer.prepare(pod, c.cfg.Restorer)
	}
	if err != nil {
		pod.Annotations[cacheuse.ChoiceAnnotation] = compilecache.SkipFor(err).String()
	}
	return warnings, nil
}

func (c *Controller) offerFor(ctx context.Context, pod *corev1.Pod, namespace string) (offer, error) {
	var replicas shoalv1alpha1.ModelReplicaList
	err := c.client.List(ctx, &replicas, client.UnsafeDisableDeepCopy)
	return newOffer(replicas.Items, namespace, pod), err
}

// Reconcile implements reconcile.Reconciler. The request names a Pod that has a node.
func (c *Controller) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var pod corev1.Pod
	if err := c.client.Get(ctx, request.NamespacedName, &pod); err != nil || !c.cfg.follows(&pod) {
		delete(c.told, request.NamespacedName)
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if !c.cfg.allows(pod.Namespace) {
		c.tell(&pod, skipped(&pod, notAllowed))
		return ctrl.Result{}, nil
	}
	choice, decided := compilecache.ParseChoice(pod.Annotations[cacheuse.ChoiceAnnotation])
	var err error
	if choice.Hardware == nil {
		err = c.writeChoice(ctx, &pod, choice)
	}
	if problem.IsDenied(pod.Namespace, err) {
		c.tell(&pod, skipped(&pod, denied))
	} else if engine, _ := cacheuse.Injected(&pod.Spec); engine == nil {
		if !decided {
			choice = missed
		}
		c.tell(&pod, skipped(&pod, choice))
	} else if ended := initStatus(&pod, cacheuse.RestoreContainer).State.Terminated; ended != nil && ended.Message != "" {
		c.tell(&pod, outcome(&pod, choice, ended.Message))
	}
	return ctrl.Result{}, client.IgnoreNotFound(err)
}

// writeChoice completes the choice of a Pod, as soon as that is possible.
func (c *Controller) writeChoice(ctx context.Context, pod *corev1.Pod, choice compilecache.Choice) error {
	var node corev1.Node
	if err := c.client.Get(ctx, client.ObjectKey{Name: pod.Spec.NodeName}, &node); err != nil {
		return err
	}
	hardware := cacheuse.Hardware(&node)
	if engine, _ := cacheuse.Injected(&pod.Spec); engine != nil {
		offer, err := c.offerFor(ctx, pod, pod.Namespace)
		if err != nil {
			return err
		}
		var known bool
		if choice, known = offer.choose(pod, hardware); !known {
			return nil
		}
	}
	before := pod.DeepCopy()
	before.UID = "" // the patch then has the UID, and cannot change a later Pod with this name
	choice.Hardware = hardware
	pod.Annotations[cacheuse.ChoiceAnnotation] = choice.String()
	return c.client.Patch(ctx, pod, client.MergeFrom(before))
}

// tell records a Pod's Event once. After a restart, it leaves out the Pods that have started long before.
func (c *Controller) tell(pod *corev1.Pod, event conditions.PodEvent) {
	key := client.ObjectKeyFromObject(pod)
	isOld := pod.Status.StartTime != nil && c.started.Sub(pod.Status.StartTime.Time) > time.Hour
	if c.told[key] == pod.UID || isOld {
		return
	}
	c.told[key] = pod.UID
	event.Action = "Restore"
	conditions.RecordPodEvent(c.events, pod, event)
}

// skipped returns the Event of a Pod for which the controller has chosen no cache.
func skipped(pod *corev1.Pod, choice compilecache.Choice) conditions.PodEvent {
	message, needs := compilecache.Skipped+choice.Skip, choice.Needs
	if choice.Reason == cacheuse.ReasonMisfit {
		command := "shoal cache save " + pod.Name + " --namespace " + pod.Namespace
		message, needs = message+". When this Pod is ready, run `"+command+"`", needs|problem.Models
	}
	return warning(message, needs)
}

// outcome returns the Event of a Pod whose init container has ended with a result.
func outcome(pod *corev1.Pod, choice compilecache.Choice, result string) conditions.PodEvent {
	sentence, failure := compilecache.ParseResult(result)
	switch {
	case choice.Skip != "":
		return skipped(pod, choice)
	case failure != nil:
		return warning(sentence, failure.Needs)
	}
	return conditions.PodEvent{Type: corev1.EventTypeNormal, Reason: "CacheRestored", Message: sentence}
}

func warning(message string, needs problem.Needs) conditions.PodEvent {
	return conditions.PodEvent{
		Type: corev1.EventTypeWarning, Reason: "CacheSkipped", Message: message, Needs: needs,
	}
}
