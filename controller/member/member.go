package member

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/kube/extrameta"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/prefetch"
	tracker "github.com/shoal-project/shoal/tracker/client"
)

// Config configures a member.
type Config struct {
	// Tracker is the tracker of the cluster's region. Required.
	Tracker *tracker.Client
	// Mirrors get the layers that hubs announce before an image is complete. It may be nil.
	Mirrors *prefetch.Client
	// Namespace is the namespace of this cluster into which hubs write the pull Secrets. Required.
	Namespace string
	// PeerNamespace is the namespace of the peers' Pods, from which the member learns which nodes should run a peer.
	// If it is "", the member knows only the nodes that report to the tracker.
	PeerNamespace string
	// PreferNodes enables package scheduling. It needs the admission policies of Shoal's chart, or Webhook.
	PreferNodes bool
	// Placeholders lets package scheduling create Pods in Shoal's namespace, for which autoscalers add nodes.
	Placeholders bool
	// Webhook steers Pods in place of these policies. It may be nil. Add sets its Namespace, NoSteering and Log.
	Webhook *scheduling.WebhookConfig
	// FluidProfile is the ThinRuntimeProfile that mounts models for Fluid. "" means that the cluster has no Fluid.
	FluidProfile string
	// CreateNamespaces lets the member create the namespaces that a ModelReplica names and the cluster lacks.
	CreateNamespaces bool
	// ClaimMetadata is added to existing claims. New ones get it from the manager's transport. It may be nil.
	ClaimMetadata *extrameta.Metadata
	// Signatures is the policy of this cluster's peers. It may be nil.
	Signatures *signature.Policy
	// Registerer gets the metric shoal_model_stuck. It may be nil.
	Registerer prometheus.Registerer
	// Log may be nil.
	Log *slog.Logger
}

// ownNamespace returns the namespace in which Shoal runs.
func (c *Config) ownNamespace() string { return cmp.Or(c.PeerNamespace, c.Namespace) }

// reconciler reconciles all ModelReplicas of a cluster.
type reconciler struct {
	cfg        Config
	client     client.Client // reads from the cache of CacheObjects
	apiServer  client.Reader
	peerPods   podview.Lister
	starting   podview.Lister // see startsWithVolume
	region     *regionWatcher
	prefetcher *prefetcher // nil without Config.Mirrors
	nodeEvents nodeEvents
	podEvents  podEvents
	obstacles  *obstacleMetric
	scheduling *scheduling.Controller // nil without Config.PreferNodes
	webhook    *scheduling.Webhook    // nil without Config.Webhook
	imageAPI   imageVolumeAPI
	podImages  requestedImages
	tables     unfinishedTables
	last       lastPass
	nextPass   map[ctrl.Request]time.Time
	reconciled map[types.UID]reconciled // by ModelReplica
	fluidLists map[string]fluidList     // by kind
	// driverMissingSince is when the CSI driver was first found missing from all nodes. It is zero if any node has the
	// driver.
	driverMissingSince time.Time
	// outages are the current outages of the tracker and of peers.
	outages outages
	// cacheOutdated means that a write of the current reconciliation failed because the cache was outdated.
	cacheOutdated bool
}

// minRetryDelay and maxRetryDelay are the delays after a failed reconciliation.
const minRetryDelay, maxRetryDelay = 2 * time.Second, 10 * time.Second

// Add adds a member to a manager. The manager's cache must be configured with CacheObjects.
func Add(mgr ctrl.Manager, cfg Config) error {
	if cfg.Tracker == nil || cfg.Namespace == "" {
		return errors.New("member: Config needs Tracker and Namespace")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	m := &reconciler{cfg: cfg, client: mgr.GetClient(), apiServer: mgr.GetAPIReader(), region: newRegionWatcher(cfg.Tracker, cfg.Log), driverMissingSince: time.Now()}
	m.nodeEvents = nodeEvents{events: mgr.GetEventRecorder("shoal-member"), recorded: map[string]map[string]string{}}
	m.podEvents = podEvents{events: m.nodeEvents.events, pods: m.client, apiServer: m.apiServer, log: cfg.Log}
	m.nextPass, m.fluidLists = map[ctrl.Request]time.Time{}, map[string]fluidList{}
	m.obstacles = newObstacleMetric()
	if cfg.Registerer != nil {
		if err := cfg.Registerer.Register(m.obstacles); err != nil {
			return err
		}
	}
	starting, errStarting := podview.New(mgr, "starting", startsWithVolume)
	peers, errPeers := podview.New(mgr, "peers", isPeerIn(cfg.PeerNamespace))
	claiming, errClaiming := podview.New(mgr, "claiming", holdsClaim)
	err := errors.Join(errStarting, errPeers, errClaiming, podview.Index(mgr, claimIndex, claimsOf))
	if err != nil {
		return err
	}
	m.starting, m.peerPods = starting, peers
	if err := mgr.Add(m.region); err != nil {
		return err
	}
	if cfg.Mirrors != nil {
		m.prefetcher = newPrefetcher(cfg.Mirrors, cfg.Log)
		if err := mgr.Add(m.prefetcher); err != nil {
			return err
		}
	}
	if cfg.PreferNodes {
		steering := scheduling.Config{Strong: cfg.Webhook != nil && cfg.Webhook.Strong}
		if cfg.Placeholders {
			steering.PlaceholderNamespace = cfg.ownNamespace()
		}
		if m.scheduling, err = scheduling.Add(mgr, m.region, steering); err != nil {
			return err
		}
	}
	if cfg.Webhook != nil && (cfg.PreferNodes || cfg.Webhook.Admitter != nil) {
		webhook := *cfg.Webhook
		webhook.Namespace, webhook.Log, webhook.NoSteering = cfg.ownNamespace(), cfg.Log, !cfg.PreferNodes
		if m.webhook, err = scheduling.AddWebhook(mgr, webhook, m.region.notify); err != nil {
			return err
		}
	}
	pods := handler.EnqueueRequestsFromMapFunc(func(context.Context, client.Object) []reconcile.Request {
		return []reconcile.Request{{NamespacedName: client.ObjectKey{Name: podsChanged}}}
	})
	// Every other event leads to the same empty request: reconcile all ModelReplicas.
	all := handler.EnqueueRequestsFromMapFunc(func(context.Context, client.Object) []reconcile.Request { return []reconcile.Request{{}} })
	changed := predicate.Or[client.Object](predicate.GenerationChangedPredicate{}, predicate.AnnotationChangedPredicate{})
	return ctrl.NewControllerManagedBy(mgr).Named("modelreplica").
		// Changes of the status are ignored: the member itself makes them.
		Watches(&shoalv1alpha1.ModelReplica{}, all, builder.WithPredicates(changed)).
		Watches(&corev1.PersistentVolume{}, all).
		Watches(&corev1.PersistentVolumeClaim{}, all).
		Watches(&corev1.Secret{}, all).
		Watches(&corev1.Node{}, all, builder.WithPredicates(predicate.Funcs{UpdateFunc: nodeChanged})).
		Watches(&storagev1.CSINode{}, all).
		Watches(&corev1.Namespace{}, all, builder.OnlyMetadata, builder.WithPredicates(predicate.LabelChangedPredicate{})).
		WatchesRawSource(peers.Changes(all)).
		WatchesRawSource(starting.Changes(pods, predicate.NewPredicateFuncs(m.mayMountModel))).
		WatchesRawSource(claiming.Changes(all, comesOrGoes(m.namesCheckpoint))).
		WatchesRawSource(source.Channel(m.region.changes, all)).
		WatchesRawSource(source.Channel(m.region.podChanges, pods)).
		// One reconciliation at the start, even without any ModelReplica: a new tracker waits for its first desired set.
		WatchesRawSource(source.Func(func(_ context.Context, queue workqueue.TypedRateLimitingInterface[reconcile.Request]) error {
			queue.Add(reconcile.Request{})
			return nil
		})).
		WithOptions(controller.Options{
			MaxConcurrentReconciles: 1,
			// A short maximum, because a ModelReplica that always fails delays all others.
			RateLimiter: workqueue.NewTypedItemExponentialFailureRateLimiter[reconcile.Request](minRetryDelay, maxRetryDelay),
		}).
		Complete(m)
}
