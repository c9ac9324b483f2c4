package scheduling

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/devices"
	"github.com/shoal-project/shoal/controller/internal/podview"
	tracker "github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Annotations of the PVCs of a model, or of the ModelReplica of an image volume. They list the nodes that have the model,
// separated by commas.
const (
	inMemoryAnnotation = "shoal.dev/in-memory"
	onDiskAnnotation   = "shoal.dev/on-disk"
)

const (
	// nodeLabel has the same value as kubernetes.io/hostname. Karpenter before 1.5 adds no node for a Pod that mentions
	// that label, even as a preference. A node gets this one when it is first listed, and keeps it.
	nodeLabel = "shoal.dev/node"
	// replicaLabel is on the objects with the annotations. The admission policies look only at these.
	replicaLabel = "shoal.dev/replica"
)

const (
	// minUpdateInterval is the shortest time between two updates. While a model is being distributed, its nodes change
	// all the time.
	minUpdateInterval = 3 * time.Second
	// resourceCheckInterval is how often the free resources of nodes are checked if a model is on more nodes than an
	// annotation can list.
	resourceCheckInterval = time.Minute
	// waitingCheckInterval is the same while Pods wait for a node with their models.
	waitingCheckInterval = 10 * time.Second
)

// Controller records which nodes have each model, in PVC annotations and node labels.
type Controller struct {
	client       client.Client
	apiServer    client.Reader
	pods         podview.Lister // the Pods with shoal.dev/schedule=required
	early        podview.Lister // the Pods with earlyLabel
	starting     podview.Lister // the steered Pods that start; nil in the strong mode
	placeholders *placeholders  // nil without Config.PlaceholderNamespace
	devices      *devices.Cluster
	events       events.EventRecorder
	region       Region
	changes      chan event.GenericEvent // causes a reconciliation

	nextUpdate time.Time
	unfinished map[client.ObjectKey]string // see Region.UnfinishedClaims
	holders    map[string]modelHolders     // by model
	requests   requests
	bound      boundClaims
	free       map[string]float64 // the last result of freeResources
	freeUntil  time.Time
	prospects  map[string]Prospect // by model
	misses     misses
	refusals   map[string]string      // by model: why the API server refuses the annotations
	stale      map[download]time.Time // since when a labelled node lacks a model
}

// Region provides what the region's tracker knows, and takes the Controller's findings. All maps
// have the names of ModelReplicas as their keys, unless a method says otherwise.
type Region interface {
	// CountedModels returns the states of models by the names of their ModelReplicas. complete is false while the
	// tracker does not answer, or while reports of nodes are missing.
	CountedModels() (models map[string]wire.ModelStatus, complete bool)
	// Holders returns the nodes that have a model.
	Holders(ctx context.Context, model string) (wire.Holders, error)
	// UnfinishedClaims returns the claims that will exist when their models are packed, with the names of their
	// ModelReplicas. The caller must not change the result.
	UnfinishedClaims() map[client.ObjectKey]string

	// RequestDownloads gets all nodes that should fetch a model for a waiting Pod, sorted.
	RequestDownloads(byModel map[string][]string)
	// ExpectPods gets the Pods for which nodes fetch models. Each has the name of its node.
	ExpectPods(pods []corev1.Pod)
	// SetWaitingPods gets all Pods that wait for a node with their model, as sorted NAMESPACE/NAME.
	SetWaitingPods(byModel map[string][]string)
	// SetStaleLabels gets all nodes that have the label of a model that they lack, sorted.
	SetStaleLabels(byModel map[string][]string)
	// SetAdvice gets the Advice for each model that has some.
	SetAdvice(byModel map[string]Advice)
}

// modelHolders are the nodes that have a model.
type modelHolders struct {
	version      string          // wire.ModelStatus.HoldersRevision, which changes with the nodes
	wire.Holders                 // sorted
	has          map[string]bool // the nodes of both lists
}

// Config configures a Controller.
type Config struct {
	// PlaceholderNamespace has the PodTemplate shoal-placeholder, from which the Controller makes Pods that ask
	// autoscalers for nodes. "" means that it makes none.
	PlaceholderNamespace string
	// Strong says that a Webhook nominates nodes, so the Controller need not look for Pods that miss them.
	Strong bool
}

// Add adds a Controller to a manager, whose cache must use the options of PodCache for Pods.
func Add(mgr ctrl.Manager, region Region, cfg Config) (*Controller, error) {
	c := &Controller{
		client: mgr.GetClient(), apiServer: mgr.GetAPIReader(), events: mgr.GetEventRecorder("shoal-member"), region: region,
		changes: make(chan event.GenericEvent, 1), holders: map[string]modelHolders{}, misses: misses{},
	}
	all := enqueueAll()
	build := ctrl.NewControllerManagedBy(mgr).Named("steering").
		WatchesRawSource(source.Channel(c.changes, all)).
		Watches(&corev1.PersistentVolumeClaim{}, all).
		Watches(&shoalv1alpha1.ModelReplica{}, all, builder.WithPredicates(predicate.GenerationChangedPredicate{})).
		Watches(&corev1.Node{}, all, builder.WithPredicates(predicate.LabelChangedPredicate{}))
	var failed error
	c.devices, failed = devices.NewCluster(c.client, mgr.GetRESTMapper())
	watchPods := func(name string, matches func(*corev1.Pod) bool) *podview.View {
		pods, err := podview.New(mgr, name, matches)
		failed, build = errors.Join(failed, err), build.WatchesRawSource(pods.Changes(all))
		return pods
	}
	c.pods = watchPods("requiring", liveWith(scheduleLabel, "required"))
	c.early = watchPods("early", liveWith(earlyLabel, labelValue))
	// These Pods fill the listed nodes. One that has missed its model is starting for the time of a download.
	steered := watchPods("steered", func(p *corev1.Pod) bool { return podview.IsStarting(p) && isSteered(p) })
	if !cfg.Strong {
		c.starting, failed = steered, errors.Join(failed, indexRoom(mgr, "misses"))
	}
	if namespace := cfg.PlaceholderNamespace; namespace != "" {
		pods := watchPods("placeholders", func(p *corev1.Pod) bool {
			return p.Namespace == namespace && p.Labels["app.kubernetes.io/component"] == "placeholder"
		})
		c.placeholders = &placeholders{
			namespace: namespace, client: c.client, apiServer: c.apiServer, pods: pods, events: c.events,
		}
	}
	if failed != nil {
		return nil, failed
	}
	return c, build.Complete(c)
}

func enqueueAll() handler.EventHandler {
	return handler.EnqueueRequestsFromMapFunc(func(context.Context, client.Object) []reconcile.Request { return []reconcile.Request{{}} })
}

// RegionChanged causes a reconciliation. Call it when the tracker has reported something new.
func (c *Controller) RegionChanged() {
	select {
	case c.changes <- event.GenericEvent{Object: &corev1.PersistentVolumeClaim{}}:
	default: // an earlier event is still waiting, and has the same effect
	}
}

// Reconcile implements reconcile.Reconciler.
func (c *Controller) Reconcile(ctx context.Context, _ ctrl.Request) (ctrl.Result, error) {
	unfinished := c.region.UnfinishedClaims() // before the ModelReplicas, which take their place
	// At the end of a packing, placeholders have to go before their Pods are scheduled.
	if wait := time.Until(c.nextUpdate); wait > 0 && maps.Equal(unfinished, c.unfinished) {
		return ctrl.Result{RequeueAfter: wait}, nil
	}
	models, complete := c.region.CountedModels()
	if !complete { // nothing is changed until RegionChanged is called again
		return ctrl.Result{}, nil
	}
	c.nextUpdate, c.unfinished = time.Now().Add(minUpdateInterval), unfinished
	var nodes corev1.NodeList
	volumes, err := listVolumes(ctx, c.client, unfinished)
	if err := errors.Join(err, c.client.List(ctx, &nodes, client.UnsafeDisableDeepCopy)); err != nil {
		return ctrl.Result{}, err
	}
	maps.DeleteFunc(c.holders, func(model string, _ modelHolders) bool { return volumes.byModel[model] == nil })
	var failed error
	for model := range volumes.byModel {
		if status, ok := models[model]; ok {
			failed = errors.Join(failed, c.updateHolders(ctx, &status))
		}
	}
	ranked, recheckAfter, err := c.rankByRoom(ctx, nodes.Items)
	if err != nil {
		return ctrl.Result{}, err
	}
	failed = errors.Join(failed, c.listHolders(ctx, volumes, nodes.Items, ranked), c.findMisses(ctx, volumes, nodes.Items, time.Now()))
	if len(c.misses)+len(c.refusals) > 0 {
		recheckAfter = resourceCheckInterval
	}
	waiting, err := c.serveRequiringPods(ctx, volumes, nodes.Items, models)
	if waiting || len(c.stale) > 0 {
		recheckAfter = waitingCheckInterval
	}
	return ctrl.Result{RequeueAfter: recheckAfter}, errors.Join(failed, err)
}

// listHolders writes the annotations, and gives the listed nodes their label.
func (c *Controller) listHolders(ctx context.Context, volumes *modelVolumes, nodes []corev1.Node, ranked rankedNodes) (failed error) {
	listed, changes, modelOf := map[string]bool{}, map[client.Object]map[string]*string{}, map[client.Object]string{}
	for model, held := range c.holders {
		for _, o := range volumes.byModel[model] {
			modelOf[o] = model
			changes[o] = annotationChanges(o, held.Holders, ranked)
			for _, key := range []string{inMemoryAnnotation, onDiskAnnotation} {
				list := o.GetAnnotations()[key]
				if changed := changes[o][key]; changed != nil {
					list = *changed
				}
				for host := range strings.SplitSeq(list, ",") {
					listed[host] = true
				}
			}
		}
	}
	for i := range nodes { // first, so that a Pod finds all nodes of a list
		if host := nodes[i].Labels[corev1.LabelHostname]; listed[host] && nodes[i].Labels[nodeLabel] != host {
			failed = errors.Join(failed, c.patchMetadata(ctx, &nodes[i], "labels", map[string]*string{nodeLabel: &host}))
		}
	}
	c.refusals = map[string]string{}
	for o, annotations := range changes {
		if _, labelled := o.GetLabels()[replicaLabel]; !labelled { // a ModelReplica
			failed = errors.Join(failed, c.patchMetadata(ctx, o, "labels", map[string]*string{replicaLabel: new("")}))
		}
		err := c.patchMetadata(ctx, o, "annotations", annotations)
		if !apierrors.IsForbidden(err) {
			failed = errors.Join(failed, err)
			continue
		}
		// A rule of one namespace, such as a newer LimitRange, must not delay all other work by a back-off.
		c.refusals[modelOf[o]] = max(c.refusals[modelOf[o]], "namespace "+o.GetNamespace()+": "+err.Error())
	}
	return failed
}

// updateHolders asks the tracker which nodes have a model, if that set of nodes has changed.
func (c *Controller) updateHolders(ctx context.Context, m *wire.ModelStatus) error {
	held, known := c.holders[m.Name]
	if known && held.version == m.HoldersRevision {
		return nil
	}
	held = modelHolders{version: m.HoldersRevision, has: map[string]bool{}}
	if m.HoldersRevision != "" {
		var err error
		if held.Holders, err = c.region.Holders(ctx, m.Name); err != nil && !tracker.IsNotFound(err) {
			return err
		}
	}
	held.InMemory, held.OnDisk = slices.Sorted(slices.Values(held.InMemory)), slices.Sorted(slices.Values(held.OnDisk))
	for _, node := range slices.Concat(held.InMemory, held.OnDisk) {
		held.has[node] = true
	}
	c.holders[m.Name] = held
	return nil
}

// rankByRoom ranks all nodes. If a model is on more nodes than an annotation can list, the result includes
// each node's free resources, which should be checked again after recheckAfter.
func (c *Controller) rankByRoom(ctx context.Context, nodes []corev1.Node) (ranked rankedNodes, recheckAfter time.Duration, err error) {
	for _, held := range c.holders {
		if max(len(held.InMemory), len(held.OnDisk)) > maxPreferred {
			recheckAfter = resourceCheckInterval
		}
	}
	if recheckAfter > 0 && time.Now().After(c.freeUntil) {
		pods, err := listRunning(ctx, c.client)
		freeDevices, errDevices := c.devices.Inventory().FreeShares(ctx)
		if err := errors.Join(err, errDevices); err != nil {
			return ranked, 0, err
		}
		// 20,000 Pods are added up at most every 20 s.
		c.free = freeResources(nodes, pods)
		for node, share := range freeDevices {
			c.free[node] = min(c.free[node], share)
		}
		c.freeUntil = time.Now().Add(min(time.Duration(len(pods))*time.Millisecond, resourceCheckInterval))
	}
	return rankNodes(nodes, c.free), recheckAfter, nil
}

// annotationChanges returns the changes of an object's annotations. A nil value removes the annotation.
func annotationChanges(o client.Object, held wire.Holders, ranked rankedNodes) map[string]*string {
	changes := map[string]*string{}
	for key, names := range map[string][]string{inMemoryAnnotation: held.InMemory, onDiskAnnotation: held.OnDisk} {
		before := o.GetAnnotations()[key]
		switch now := preferredNodes(ranked.shortlist(names, before), before); now {
		case before:
		case "":
			changes[key] = nil
		default:
			changes[key] = &now
		}
	}
	return changes
}

// patchMetadata changes the labels or the annotations of an object. A value of nil removes one.
func (c *Controller) patchMetadata(ctx context.Context, o client.Object, field string, changes map[string]*string) error {
	if len(changes) == 0 {
		return nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{field: changes}})
	if err != nil {
		return err
	}
	o, _ = o.DeepCopyObject().(client.Object) // the answer would change the cache
	return client.IgnoreNotFound(c.client.Patch(ctx, o, client.RawPatch(types.MergePatchType, patch)))
}
