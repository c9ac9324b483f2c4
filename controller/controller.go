// Package controller runs all of Shoal's control loops in one process. shoal controller calls Run,
// which shows how the packages below this one fit together.
//
// Some packages below it run on the user's machine instead, as parts of commands: most of distribution and fleet, and
// internal/timeline and internal/portforward.
package controller

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/authority"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/hub"
	"github.com/shoal-project/shoal/controller/internal/byname"
	"github.com/shoal-project/shoal/controller/internal/lostmirror"
	"github.com/shoal-project/shoal/controller/internal/nodeserver"
	"github.com/shoal-project/shoal/controller/internal/podcache"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
)

// leaderLease is the name of the Lease that the active controller holds, with or without the hub.
// Do not rename it: during an upgrade, an old and a new controller could then both be active.
const leaderLease = "shoal-hub"

// Config says which loops run. A single cluster needs both Hub and Member.
type Config struct {
	// REST is the configuration of the cluster's API server. Required.
	REST *rest.Config
	// Namespace is that of Shoal, Cluster the name of this cluster in the fleet, and Version the
	// release of this program.
	Namespace, Cluster, Version string
	// LeaderElect makes the loops wait until no other controller is active.
	LeaderElect bool

	// Hub manages ModelDistributions. It may be nil.
	Hub *HubConfig
	// Member manages the ModelReplicas of this cluster. It may be nil.
	Member *member.Config
	// Deliveries lets the member carry out the ModelDeliveries that an engine brings.
	Deliveries bool
	// ByName says which models Pods may name in their annotation. A namespace in it needs a Hub with
	// the built-in registry or ByName.Registry, and a Member with a webhook.
	ByName ByNamePolicy
	// CompileCaches says which Pods may name a compile cache. A namespace in it needs a Member with a webhook.
	CompileCaches CompileCaches
	// MirrorPods are the mirrors in Namespace. One whose node is lost is replaced.
	MirrorPods []string
	// NodeTLS is for reading the files of drafts from this cluster's peers. nil means plain HTTP.
	NodeTLS *tls.Config

	// Authority issues the certificates of this cluster, and the caller runs it. It is nil if
	// people issue them. Packing Jobs and the built-in registry need it.
	Authority *authority.Authority
	// Serve runs the servers of the process until ctx ends. pods has the routes for the Pods of
	// this cluster; it is nil without Authority. Required.
	Serve func(ctx context.Context, pods http.Handler) error
	// Registerer and Log are required.
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// ByNamePolicy is what the operator allows Pods to ask for.
type ByNamePolicy = byname.Policy

// CompileCaches says which Pods get compile caches, and which image unpacks them.
type CompileCaches = podcache.Config

func (cfg Config) check() error {
	switch {
	case cfg.REST == nil || cfg.Serve == nil || cfg.Registerer == nil || cfg.Log == nil:
		return errors.New("controller: REST, Serve, Registerer and Log are required")
	case cfg.Authority == nil && cfg.Hub != nil && (cfg.Hub.Models.Jobs != nil || cfg.Hub.BuiltIn != nil):
		return errors.New("controller: packing Jobs and the built-in registry need an Authority")
	case len(cfg.CompileCaches.Namespaces) > 0 && (cfg.CompileCaches.Image == "" || cfg.Member == nil || cfg.Member.Webhook == nil):
		return errors.New("controller: compile caches need Shoal's image, and a member with a webhook")
	case len(cfg.ByName.Namespaces) == 0:
	case cfg.Hub == nil || cfg.Hub.BuiltIn == nil && !cfg.ByName.Registry.Enabled():
		return errors.New("controller: models by name need a hub with the built-in registry, or a registry of their own")
	case cfg.Member == nil || cfg.Member.Webhook == nil || cfg.Cluster == "":
		return errors.New("controller: models by name need a named member with a webhook")
	}
	return nil
}

// Run runs the loops and cfg.Serve until ctx ends or one of them fails.
func Run(ctx context.Context, cfg Config) error {
	if err := cfg.check(); err != nil {
		return err
	}
	mgr, err := newManager(cfg)
	if err != nil {
		return err
	}
	cfg.ByName.Registry, err = fleetRegistry(ctx, mgr, cfg)
	if err != nil {
		return err
	}
	mirrors := lostmirror.Config{Namespace: cfg.Namespace, Pods: cfg.MirrorPods, Log: cfg.Log}
	if err := lostmirror.Add(mgr, mirrors); err != nil {
		return err
	}
	nodes := &nodeserver.Server{Namespace: cfg.Namespace, Cluster: cfg.Cluster, Version: cfg.Version}
	drafts := new(relay.Relay)
	if cfg.Hub != nil {
		if err := addHub(ctx, mgr, cfg, nodes, drafts); err != nil {
			return err
		}
	}
	if cfg.Member != nil {
		if err := addMember(ctx, mgr, cfg, nodes); err != nil {
			return err
		}
	}
	var pods http.Handler
	if cfg.Authority != nil {
		if err := cfg.Registerer.Register(cfg.Authority.Metrics()); err != nil {
			return err
		}
		pods, err = podRoutes(mgr, cfg, nodes, drafts)
		if err != nil {
			return err
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return mgr.Start(ctx) })
	group.Go(func() error { return cfg.Serve(ctx, pods) })
	return group.Wait()
}

// RunStandby admits Pods with the annotation shoal.dev/use while the controller does not answer. It runs no loop, and
// uses only REST, Namespace, Cluster, ByName and Serve of cfg. roles are those of the hub.
func RunStandby(ctx context.Context, cfg Config, roles cloud.Policy, webhook scheduling.WebhookConfig) error {
	scheme, err := newScheme()
	if err != nil {
		return err
	}
	apiServer, err := client.New(cfg.REST, client.Options{Scheme: scheme})
	if err != nil {
		return err
	}
	allowed := byname.Config{Policy: cfg.ByName, Namespace: cfg.Namespace, Cluster: cfg.Cluster, HubRoles: roles}
	webhook.Admitter = byname.NewStandby(apiServer, allowed)
	return scheduling.RunStandby(ctx, apiServer, webhook, func(ctx context.Context) error { return cfg.Serve(ctx, nil) })
}

func newScheme() (*runtime.Scheme, error) {
	scheme := runtime.NewScheme()
	kinds := runtime.NewSchemeBuilder(clientgoscheme.AddToScheme, v1alpha1.AddToScheme, shoalv1alpha1.AddToScheme)
	return scheme, kinds.AddToScheme(scheme)
}

func newManager(cfg Config) (ctrl.Manager, error) {
	scheme, err := newScheme()
	if err != nil {
		return nil, err
	}
	packingJobs, err := labels.Parse(packing.JobLabel) // other Jobs would only cost memory
	if err != nil {
		return nil, err
	}
	cached := map[client.Object]cache.ByObject{&batchv1.Job{}: {Label: packingJobs}}
	pullNamespace := cfg.Namespace
	if cfg.Member != nil {
		pullNamespace = cfg.Member.Namespace
	}
	maps.Copy(cached, member.CacheObjects(pullNamespace))
	return newResolvingManager(cfg.REST, ctrl.Options{
		Scheme:  scheme,
		Cache:   cache.Options{ByObject: cached},
		Metrics: server.Options{BindAddress: "0"}, // the caller serves them

		LeaderElection:                cfg.LeaderElect,
		LeaderElectionConfig:          withOwnConnection(cfg.REST),
		LeaderElectionID:              leaderLease,
		LeaderElectionNamespace:       cfg.Namespace,
		LeaderElectionReleaseOnCancel: true,
	})
}

// withOwnConnection is for the lease. Models can fill the controller's link, and the lost packets of watches would then
// hold up its renewal until the controller ends.
func withOwnConnection(shared *rest.Config) *rest.Config {
	own := rest.CopyConfig(shared)
	own.Dial = (&net.Dialer{Timeout: 30 * time.Second}).DialContext // client-go shares no transport with a dialer
	return own
}

// addMember adds the loops of a member, and lets people see the nodes of this cluster.
func addMember(ctx context.Context, mgr ctrl.Manager, cfg Config, nodes *nodeserver.Server) error {
	nodes.Own = nodeview.FromTracker(cfg.Member.Tracker)
	nodes.Runtime = func(ctx context.Context, name string) string {
		var node corev1.Node
		_ = mgr.GetClient().Get(ctx, client.ObjectKey{Name: name}, &node) // without the runtime, all problems are shown
		return node.Status.NodeInfo.ContainerRuntimeVersion
	}
	if cfg.Deliveries {
		if err := clusters.AddRelay(ctx, mgr, cfg.Member.Namespace); err != nil {
			return err
		}
	}
	allowed := byname.Config{Policy: cfg.ByName, Namespace: cfg.Namespace, Cluster: cfg.Cluster}
	if cfg.Hub != nil {
		allowed.HubRoles = cfg.Hub.Models.Roles
	}
	models, err := byname.Add(mgr, allowed)
	if err != nil {
		return err
	}
	admitter, err := podcache.Add(mgr, cfg.CompileCaches, models)
	if err != nil {
		return err
	}
	own := *cfg.Member
	if len(allowed.Namespaces)+len(cfg.CompileCaches.Namespaces) > 0 {
		own.Webhook = new(*own.Webhook)
		own.Webhook.Admitter = admitter
	}
	return member.Add(mgr, own)
}

// podRoutes issue certificates to the Pods of this cluster, receive the reports of packing Jobs,
// check the logins of the built-in registry, list the nodes for viewers, and serve drafts to the mirrors.
func podRoutes(mgr ctrl.Manager, cfg Config, nodes *nodeserver.Server, drafts *relay.Relay) (http.Handler, error) {
	api, err := kubernetes.NewForConfig(mgr.GetConfig())
	if err != nil {
		return nil, err
	}
	nodes.Tokens = api.AuthenticationV1().TokenReviews()
	mux := http.NewServeMux()
	mux.Handle("POST "+certs.CertificatesPath, cfg.Authority)
	mux.HandleFunc("GET "+certs.NodeSettingsPath, cfg.Authority.ServeSettings)
	mux.Handle(packing.ReportsPath, packing.NewReportServer(api, cfg.Namespace))
	mux.Handle("GET "+nodeview.Path, nodes)
	if cfg.Hub != nil {
		mux.Handle(builtin.UploadsPath, hub.NewUploadServer(mgr.GetClient()))
		mux.Handle("GET "+relay.Path, drafts)
	}
	return mux, nil
}
