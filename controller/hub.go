package controller

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/hub"
	"github.com/shoal-project/shoal/controller/internal/nodefiles"
	"github.com/shoal-project/shoal/controller/internal/nodeserver"
	"github.com/shoal-project/shoal/controller/internal/registrypod"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/fleetregistry"
)

// HubConfig configures the loops of a hub.
type HubConfig struct {
	// Models says how models are packed and copied. Run sets its Namespace, Region, Clusters, Fleet, UndoTime and
	// BuiltIn, and the Authority and BuiltIn of its Jobs.
	Models hub.Config
	// ID identifies the hub in its clusters. Default: the UID of the namespace kube-system.
	ID string
	// Region is the region of the hub's own cluster.
	Region string
	// Karmada is nil if the hub connects to its clusters directly.
	Karmada *clusters.KarmadaConfig
	// BuiltIn is nil if there is no built-in registry.
	BuiltIn *BuiltInConfig
}

// BuiltInConfig describes the built-in registry.
type BuiltInConfig struct {
	// Address is HOST:PORT, and TLS is for connections to it.
	Address string
	TLS     *tls.Config
	// Size and Class are those of its volume. Without a size, the controller leaves its Pod alone.
	Size  resource.Quantity
	Class string
	// NodeDisk gives it the disk of a node, even if the cluster has a default StorageClass.
	NodeDisk bool
	// AutoSize lets a new volume be larger than Size if the models of annotations need that. It never changes a volume.
	AutoSize bool
	// Patience is how long it waits for the node with its disk. Default: 10 minutes.
	Patience time.Duration
	// Bucket is its folder as s3://BUCKET/FOLDER, or "".
	Bucket string
}

// addHub adds the loops of a hub, and lets people see the nodes of its clusters.
func addHub(ctx context.Context, mgr ctrl.Manager, cfg Config, nodes *nodeserver.Server, drafts *relay.Relay) (err error) {
	models := cfg.Hub.Models
	models.Namespace, models.Fleet, models.UndoTime = cfg.Namespace, cfg.ByName.Registry, cfg.ByName.UndoTime
	models.Region, models.Drafts = cfg.Hub.Region, draftsOf(cfg, drafts)
	models.Endpoints = append([]string{cfg.ByName.HuggingFace, cfg.ByName.ModelScope}, cfg.ByName.Endpoints...)
	read := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "shoal_source_read_bytes_total", Help: "Bytes that packings and drafts have read from model hubs, buckets and images.",
	})
	if err := cfg.Registerer.Register(read); err != nil {
		return err
	}
	models.CountRead = func(n int) { read.Add(float64(n)) }
	if cfg.Member != nil {
		models.HasWaitingPod = func(ctx context.Context, md *v1alpha1.ModelDistribution) bool {
			return member.HasWaitingPod(ctx, mgr.GetClient(), md)
		}
	}
	if cfg.Hub.BuiltIn != nil {
		models.BuiltIn, err = addBuiltIn(mgr, cfg)
		if err != nil {
			return err
		}
	}
	if models.Jobs != nil {
		models.Jobs.Authority = cfg.Authority.Trusted
		if models.BuiltIn != nil {
			models.Jobs.BuiltIn = models.BuiltIn.Address
		}
	}
	models.Clusters, err = addInventory(ctx, mgr, cfg)
	if err != nil {
		return err
	}
	nodes.Members = models.Clusters
	// Only the active controller serves the state of the models, so that none counts twice.
	err = mgr.Add(manager.RunnableFunc(func(context.Context) error {
		return cfg.Registerer.Register(newModelCollector(mgr.GetClient()))
	}))
	if err != nil {
		return err
	}
	return hub.Add(mgr, models) //nolint:contextcheck // it runs as long as the manager
}

// draftsOf says whether this installation can use drafts.
func draftsOf(cfg Config, server *relay.Relay) hub.Drafts {
	switch p := cfg.ByName; {
	case len(p.Namespaces) == 0:
		return hub.Drafts{}
	case !p.Drafts:
		return hub.Drafts{Off: "the Helm value byName.drafts is false"}
	case len(cfg.MirrorPods) == 0:
		return hub.Drafts{Off: "the region's mirror runs in another cluster"}
	case !cfg.Member.PreferNodes:
		return hub.Drafts{Off: "steering is off, so no node is chosen before the Pod has its claim"}
	default:
		nodes := &nodefiles.Reader{Tracker: cfg.Member.Tracker, TLS: cfg.NodeTLS}
		return hub.Drafts{Relay: server, OpenOnNode: nodes.Open}
	}
}

// addInventory adds the loop that keeps the connections to the fleet's clusters.
func addInventory(ctx context.Context, mgr ctrl.Manager, cfg Config) (*clusters.Inventory, error) {
	fleet := clusters.Config{
		REST: mgr.GetConfig(), ID: cfg.Hub.ID, Namespace: cfg.Namespace, Karmada: cfg.Hub.Karmada, Log: cfg.Log,
		OnlyOwn: cfg.Hub.Models.OnlyByName,
		Release: cfg.ByName.Release, ReleaseNamespace: cfg.ByName.ReleaseNamespace,
		Subchart: cfg.ByName.Subchart,
	}
	if fleet.ID == "" {
		var err error
		fleet.ID, err = clusterID(ctx, mgr)
		if err != nil {
			return nil, err
		}
	}
	if cfg.Cluster != "" && cfg.Member != nil { // without a member, nobody would process ModelReplicas here
		fleet.Hub = &clusters.Cluster{Name: cfg.Cluster, Region: cfg.Hub.Region}
	}
	inventory, err := clusters.New(fleet)
	if err != nil {
		return nil, err
	}
	return inventory, mgr.Add(manager.RunnableFunc(inventory.Run))
}

func clusterID(ctx context.Context, mgr ctrl.Manager) (string, error) {
	var system corev1.Namespace
	if err := mgr.GetAPIReader().Get(ctx, client.ObjectKey{Name: metav1.NamespaceSystem}, &system); err != nil {
		return "", fmt.Errorf("read the identity of the hub's cluster: %w", err)
	}
	return string(system.UID), nil
}

// fleetRegistry completes the address and the Secrets in cfg.ByName.Registry.
func fleetRegistry(ctx context.Context, mgr ctrl.Manager, cfg Config) (r fleetregistry.Registry, err error) {
	r = cfg.ByName.Registry
	if r.Enabled() {
		r.SecretNamespace, r.Namespaces = cfg.Namespace, cfg.ByName.Namespaces
		r.HuggingFace, r.ModelScope = cfg.ByName.HuggingFace, cfg.ByName.ModelScope
		if r.Cluster == "" {
			r.Cluster, err = clusterID(ctx, mgr)
		}
	}
	return r, err
}

// addBuiltIn returns the built-in registry, and adds the loop that gives its Pod a volume.
func addBuiltIn(mgr ctrl.Manager, cfg Config) (*hub.BuiltInRegistry, error) {
	b := cfg.Hub.BuiltIn
	registry := &hub.BuiltInRegistry{
		Client:      &builtin.Client{Dial: builtin.DialTo(b.Address), TLS: b.TLS},
		Address:     b.Address,
		Bucket:      b.Bucket,
		Namespace:   cfg.Namespace,
		Authorities: cfg.Authority.Trusted,
		Storage:     func() builtin.Storage { return builtin.Storage{} },
	}
	if len(cfg.MirrorPods) > 0 {
		registry.Cluster = cfg.Cluster
	}
	if b.Size.IsZero() {
		return registry, nil
	}
	pod, err := registrypod.Add(mgr, registrypod.Config{
		Namespace: cfg.Namespace, Size: volumeSize(cfg), KeepSize: b.AutoSize,
		Class: b.Class, NodeDisk: b.NodeDisk, Patience: b.Patience, HasPeers: cfg.Member != nil,
		Images: registry.Client.Images, IsGone: registrypod.GoneFrom(registry.Client),
		CheckSource: sourceChecker(mgr, cfg), Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	registry.Storage = pod.Storage
	return registry, nil
}

// sourceChecker returns a registrypod.Config.CheckSource, which reads sources as the hub does.
func sourceChecker(mgr ctrl.Manager, cfg Config) func(context.Context, *v1alpha1.ModelDistribution) error {
	models := cfg.Hub.Models
	return func(ctx context.Context, md *v1alpha1.ModelDistribution) error {
		if err := sources.CheckOutsideRegistry(&md.Spec.ModelSource, cfg.Hub.BuiltIn.Bucket); err != nil {
			return err
		}
		clients := registries.NewClient(registries.SecretsOf(mgr.GetAPIReader()), models.Reach)
		defer clients.Close()
		clients.Roles = models.Roles
		packer := packing.Packer{Registries: clients, OpenSource: models.OpenSource, Log: cfg.Log}
		return packer.CheckSource(ctx, md)
	}
}

// volumeSize returns the size of the built-in registry's volume. During a rollout, a namespace can have its limit twice.
func volumeSize(cfg Config) resource.Quantity {
	b := cfg.Hub.BuiltIn
	if !b.AutoSize || len(cfg.ByName.Namespaces) == 0 || cfg.ByName.Registry.Enabled() {
		return b.Size
	}
	return *resource.NewQuantity(max(b.Size.Value(), cfg.ByName.VolumeFor(2*cfg.ByName.MaxBytes)), resource.BinarySI)
}
