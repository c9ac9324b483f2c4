package hub

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/events"
	"k8s.io/client-go/util/workqueue"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/source"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/internal/lending"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/retry"
)

// Config configures the hub.
type Config struct {
	// OpenSource opens the sources of models. Required.
	OpenSource sources.OpenFunc
	// CountRead is told of the bytes that this process and its Jobs read from sources. It may be nil.
	CountRead func(n int)
	// StateDir stores what a packing or copy of this process needs to continue after a restart. Required.
	StateDir string
	// Namespace gets ConfigMaps with the content of StateDir, for the hub's next Pod. "": there are none.
	Namespace string
	// Region is where the hub and its Jobs run. "": they are taken to be beside each bucket.
	Region string
	// Clusters are the clusters that the hub knows. The caller runs the inventory. nil: there are none.
	Clusters *clusters.Inventory
	// Reach maps hosts of registries and of ACR's API to other addresses, as http(s)://HOST[:PORT].
	Reach map[string]string
	// Roles says which namespaces may use the cloud roles of the hub, its Jobs and the mirrors.
	Roles cloud.Policy
	// Jobs configures the Jobs that pack models. nil: models are packed in this process.
	Jobs *packing.JobConfig
	// BuiltIn is nil if there is no built-in registry.
	BuiltIn *BuiltInRegistry
	// Fleet is the operator's registry for the models of annotations, if there is one.
	Fleet fleetregistry.Registry
	// Drafts lets the Pods of annotations get their models before these are packed.
	Drafts Drafts
	// Endpoints are those of model hubs that the operator has named. Namespaces share only what comes from these,
	// or from the hubs' own.
	Endpoints []string
	// HasWaitingPod reports whether a Pod waits for a model. It may be nil.
	HasWaitingPod func(context.Context, *v1alpha1.ModelDistribution) bool
	// OnlyByName leaves all other ModelDistributions alone, because the cluster has another hub.
	OnlyByName bool
	// UndoTime is how long after its last Pod the image that a refresh has replaced is safe from other models,
	// if it is a last copy. With 0, no such image stays.
	UndoTime time.Duration
	// Signatures is the policy for the condition Signed. It may be nil.
	Signatures *signature.Policy
	// Signing is nil if the hub signs nothing.
	Signing *Signing
	// ParallelPacks limits the number of concurrent packings for which no Pod waits. Default: 2, or 16 with Jobs, which often wait for a node.
	ParallelPacks int
	// ParallelCopies limits the number of concurrent copies between registries. Default: 8.
	ParallelCopies int
	// Uploads holds for all packings and copies of this process together, and for each Job.
	Uploads packing.UploadConfig
	// RecheckInterval is how often a registry is asked whether it still has an image. Default: 10 minutes.
	RecheckInterval time.Duration
	// Log may be nil.
	Log *slog.Logger
}

func (cfg *Config) setDefaults() {
	if cfg.ParallelPacks <= 0 {
		cfg.ParallelPacks = 2
		if cfg.Jobs != nil {
			cfg.ParallelPacks = 16
		}
	}
	if cfg.ParallelCopies <= 0 {
		cfg.ParallelCopies = 8
	}
	if cfg.RecheckInterval <= 0 {
		cfg.RecheckInterval = 10 * time.Minute
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
}

const (
	// parallelClusters limits the number of concurrent writes to clusters.
	parallelClusters = 64
	// parallelSignatures is high, because these operations are small, and some may wait for a registry that is down.
	parallelSignatures = 32
	// parallelProofs limits the sources that are read before signing. Each try may read a whole model, so the delay after
	// failures grows to maxProofDelay.
	parallelProofs, maxProofDelay = 2, 30 * time.Minute
	// replicaRecheckInterval is how soon a ModelReplica may be written again if it still differs from the spec.
	replicaRecheckInterval = 5 * time.Second
	// orphanInterval is how often the hub looks for ConfigMaps of deleted ModelDistributions. Such ConfigMaps exist
	// only if a person or an uninstallation has removed a finalizer.
	orphanInterval = 24 * time.Hour
	// saveInterval is about how much work a lost node costs. Each save may write 2 MiB for a model.
	saveInterval = 15 * time.Second
	never        = 100 * 365 * 24 * time.Hour
)

// reconciler reconciles ModelDistributions.
type reconciler struct {
	cfg    Config
	client client.Client
	events events.EventRecorder
	// apiServer reads without the cache.
	apiServer client.Reader
	// clusters is cfg.Clusters, or nil.
	clusters inventory
	// home is the identity of the hub's own cluster, once it is known (orphans.go).
	home   atomic.Pointer[string]
	packer *packing.Packer
	jobs   *packing.Jobs // nil if models are packed in this process
	states packing.StateKeeper

	builtIn builtInWatch
	// hasImagesInUse means that there may be a ConfigMap of freeLater.
	hasImagesInUse atomic.Bool
	// roomChoice says which images are in the way of a model that the built-in registry has refused.
	roomChoice roomChoice
	// lostSources are the images whose sources have failed. A model that never fits must not ask them every minute.
	lostSources *recent.Map[imageKey, struct{}]
	// lostRetained are the RetainedImages that were deleted lately, by the names of their images.
	lostRetained *recent.Map[string, *shoalv1alpha1.RetainedImage]

	packs    *operations // by packKey
	holds    *operations // "hold", "tidy", "idle" and "endpoint"
	drafts   *operations // "draft"
	rooms    *operations // "room"
	copies   *operations // by the reference of the registry that gets the image, "delete" and "retire"
	aheads   *operations // by the reference of a registry that gets layers while the model is packed
	replicas *operations // a prefix such as applyPrefix, and the cluster
	logins   *operations // by cluster: writes the pull Secret, at first with an announcement

	signatures *operations // by the reference of a registry
	proofs     *operations // "prove"
	// proven has the digest.Digest that the hub may sign for a types.UID. It is only in memory, where no user can write.
	proven sync.Map

	// secrets reads the Secrets of ModelDistributions.
	secrets *secretReader
	// queue is that of the controller, once it runs.
	queue atomic.Pointer[workqueue.TypedRateLimitingInterface[ctrl.Request]]
}

// Add adds the hub to a manager. It runs until the manager stops.
func Add(mgr ctrl.Manager, cfg Config) error {
	if cfg.OpenSource == nil || cfg.StateDir == "" {
		return errors.New("hub: Config needs OpenSource and StateDir")
	}
	if err := cfg.Signing.Check(); err != nil {
		return err
	}
	cfg.setDefaults()
	h := &reconciler{
		cfg: cfg, client: mgr.GetClient(), apiServer: mgr.GetAPIReader(), events: mgr.GetEventRecorder("shoal-hub"),
		secrets: &secretReader{Reader: mgr.GetAPIReader()},
	}
	h.createMemory()
	if cfg.Clusters != nil {
		h.clusters = cfg.Clusters
	}
	h.states = packing.StateKeeper{Client: h.client, APIServer: h.apiServer, Namespace: cfg.Namespace, Dir: cfg.StateDir}
	readSecret := withSecretAdvice(registries.SecretsOf(h.secrets))
	h.packer = &packing.Packer{Registries: registries.NewClient(readSecret, cfg.Reach), OpenSource: cfg.OpenSource, Log: cfg.Log}
	h.packer.CountRead = cfg.CountRead
	h.packer.LimitUploads(cfg.Uploads)
	if cfg.Namespace != "" {
		h.packer.Catalog = &lending.Catalog{Client: h.client, APIServer: h.apiServer, Namespace: cfg.Namespace, Endpoints: cfg.Endpoints}
	}
	h.packer.Registries.Roles, h.packer.Registries.Fleet = cfg.Roles, cfg.Fleet
	if cfg.BuiltIn != nil {
		h.packer.Registries.BuiltIn, h.builtIn.cfg, h.builtIn.changed = cfg.BuiltIn.Client, cfg.BuiltIn, h.requeueBuiltInUsers
		if err := errors.Join(mgr.Add(&h.builtIn), h.addRetainedLoop(mgr)); err != nil {
			return err
		}
	}
	if cfg.BuiltIn != nil || cfg.Fleet.Enabled() {
		if err := mgr.Add(manager.RunnableFunc(h.freeUnusedImages)); err != nil {
			return err
		}
	}
	if cfg.Jobs != nil {
		jobs := *cfg.Jobs
		jobs.Uploads, jobs.CountRead = cfg.Uploads, cfg.CountRead
		var err error
		if h.jobs, err = packing.NewJobs(jobs, h.packer.Registries, h.client, mgr.GetAPIReader(), cfg.Reach); err != nil {
			return err
		}
	}
	if err := h.addOperations(mgr); err != nil {
		return err
	}
	if h.jobs != nil {
		if err := mgr.Add(manager.RunnableFunc(h.deleteOrphans)); err != nil {
			return err
		}
	}
	return h.addController(mgr)
}

func (h *reconciler) createMemory() {
	const most = 4096
	h.lostSources = recent.New[imageKey, struct{}](h.cfg.RecheckInterval, most)
	h.lostRetained = recent.New[string, *shoalv1alpha1.RetainedImage](h.cfg.RecheckInterval, most)
}

// addOperations creates the operations, which end when the manager stops.
func (h *reconciler) addOperations(mgr ctrl.Manager) error {
	cancel := h.createOperations()
	err := mgr.Add(manager.RunnableFunc(func(ctx context.Context) error {
		for retry.Sleep(ctx, saveInterval) == nil {
			h.warnOfStates(h.states.Save(ctx, false))
		}
		cancel()
		for _, o := range h.allOperations() {
			o.wait()
		}
		h.warnOfStates(h.states.Save(context.WithoutCancel(ctx), true))
		h.packer.Registries.Close()
		return nil
	}))
	if err != nil {
		cancel()
	}
	return err
}

// createOperations returns the function that cancels them.
func (h *reconciler) createOperations() context.CancelFunc {
	ctx, cancel := context.WithCancel(context.Background())
	h.packs = newOperations(ctx, h.cfg.ParallelPacks, h.cfg.RecheckInterval, h.requeuer(0))
	h.copies = newOperations(ctx, h.cfg.ParallelCopies, h.cfg.RecheckInterval, h.requeuer(0))
	awaited := parallelAwaited
	if uploads := h.packer.Uploads; uploads != nil { // they fit a memory limit
		awaited = min(awaited, uploads.Most())
	}
	h.packs.slots[laneAwaited] = make(chan struct{}, max(awaited, h.cfg.ParallelPacks))
	h.copies.slots[laneAwaited] = make(chan struct{}, max(awaited, h.cfg.ParallelCopies))
	h.holds = newOperations(ctx, h.cfg.ParallelCopies, h.cfg.RecheckInterval, h.requeuer(0))
	h.drafts = newOperations(ctx, parallelDrafts, never, h.requeuer(0))
	h.rooms = newOperations(ctx, 1, never, h.requeuer(0)) // see roomChoice
	h.signatures = newOperations(ctx, parallelSignatures, h.cfg.RecheckInterval, h.requeuer(0))
	h.proofs = newOperations(ctx, parallelProofs, never, h.requeuer(0))
	h.proofs.retries.Max = maxProofDelay
	h.aheads = newOperations(ctx, h.cfg.ParallelCopies, never, h.requeuer(0))
	h.replicas = newOperations(ctx, parallelClusters, replicaRecheckInterval, h.requeuer(clusters.BatchTime))
	h.logins = newOperations(ctx, parallelClusters, never, h.requeuer(clusters.BatchTime)) // a cluster reports if it cannot read the image
	return cancel
}

// warnOfStates logs an error of h.states, on which no work depends.
func (h *reconciler) warnOfStates(err error) {
	if err != nil {
		h.cfg.Log.Warn("cannot keep progress in ConfigMaps, so a new Pod may repeat work", "error", err)
	}
}

func (h *reconciler) allOperations() []*operations {
	return []*operations{h.packs, h.drafts, h.holds, h.rooms, h.copies, h.aheads, h.replicas, h.logins, h.signatures, h.proofs}
}

// deleteOrphans deletes what packing Jobs of deleted ModelDistributions have left behind, once a day until ctx ends.
func (h *reconciler) deleteOrphans(ctx context.Context) error {
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		if err := h.jobs.DeleteOrphans(ctx); err != nil && ctx.Err() == nil {
			h.cfg.Log.Warn("cannot delete the ConfigMaps of deleted ModelDistributions", "error", err)
		}
	}, orphanInterval)
	return nil
}

func (h *reconciler) addController(mgr ctrl.Manager) error {
	if err := addIndexes(mgr); err != nil {
		return err
	}
	build := ctrl.NewControllerManagedBy(mgr).Named("modeldistribution").
		For(&v1alpha1.ModelDistribution{}).
		// A change of one object may create or end a conflict with another one.
		Watches(&v1alpha1.ModelDistribution{}, handler.EnqueueRequestsFromMapFunc(h.distributionsOfSameImage),
			builder.WithPredicates(predicate.Funcs{UpdateFunc: affectsConflicts})).
		WatchesRawSource(source.Func(func(_ context.Context, queue workqueue.TypedRateLimitingInterface[ctrl.Request]) error {
			h.queue.Store(&queue)
			return nil
		})).
		WithOptions(controller.Options{MaxConcurrentReconciles: 4})
	if h.jobs != nil {
		build = build.Owns(&batchv1.Job{}) // finds Jobs that are no longer wanted
	}
	if h.cfg.Clusters != nil {
		build = build.WatchesRawSource(h.cfg.Clusters.Source(h.distributionsInCluster))
	}
	return build.Complete(h)
}
