//go:build linux

package components

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"path/filepath"
	"time"

	"github.com/go-logr/logr"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/controller"
	"github.com/shoal-project/shoal/controller/authority"
	"github.com/shoal-project/shoal/controller/hub"
	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/tracker/client"
)

type controllerFlags struct {
	daemon.Daemon
	hub, standby    bool
	tracker         string
	dir, kubeconfig string
	namespace       string
	pullNamespace   string
	cluster, region string
	hubID           string
	leaderElect     bool
	reach           []string
	packs, copies   int
	uploads         publish.UploadConfig
	recheck         time.Duration
	packer          packerFlags
	builtIn         builtInFlags
	metadata        metadataFlags
	roles           cloud.Policy
	steering        steeringFlags
	byName          byNameFlags
	signatures      signingFlags
	caches          controller.CompileCaches
	fluidProfile    string
	engine          engineFlags
	makeNamespaces  bool
	mirrors         []string
	mirrorPods      []string
	sharedCA        string
	certificateLife time.Duration
}

// ControllerCommand returns shoal controller.
func ControllerCommand() *cobra.Command {
	f := controllerFlags{Daemon: daemon.Daemon{Name: "controller"}}
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Run the controller, which delivers ModelDistributions to registries and clusters",
		Long: `Run the controller. It has two roles, and a single cluster needs both:

  hub      packs the models of ModelDistributions, copies the images to their registries, and creates a ModelReplica in every
           chosen cluster (--hub, the default)
  member   creates the volumes of its ModelReplicas for Pods, tells the region's tracker which nodes should have the models, and
           reports which nodes have them (--tracker)

The controller uses the API server of --kubeconfig, or that of the cluster in which it runs.`,
		Example: `  shoal controller --dir /var/lib/shoal --tracker https://tracker:7070 --certs /etc/shoal/certs
  shoal controller --hub=false --tracker https://tracker:7070 --certs /etc/shoal/certs`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runController(cmd.Context(), &f) },
	}
	fl := cmd.Flags()
	fl.BoolVar(&f.hub, "hub", true, "run the hub, which manages ModelDistributions")
	fl.StringVar(&f.tracker, "tracker", "", "address of the region's tracker, https://HOST:PORT: run the member, which manages ModelReplicas")
	f.steering.register(fl)
	fl.StringVar(&f.fluidProfile, "fluid-profile", "", "with --tracker: the ThinRuntimeProfile for models with volume: Fluid (default: the cluster has no Fluid)")
	fl.StringArrayVar(&f.mirrors, "mirror", nil, "with --tracker: address of a mirror as the peers have it, https://HOST:PORT. Mirrors then read finished layers while a model is packed (repeatable)")
	fl.StringArrayVar(&f.mirrorPods, "mirror-pod", nil, "name of a mirror's Pod in --namespace, which the controller replaces if its node is lost (repeatable)")
	fl.StringVar(&f.Listen, "listen", "", "IP:PORT at which the Pods of this cluster get their certificates over HTTPS (default: off; a person issues them with shoal certs issue)")
	fl.StringVar(&f.sharedCA, "ca-secret", "", "with --listen: Secret of the type kubernetes.io/tls with a certificate authority that several clusters share (default: an authority for this cluster)")
	fl.DurationVar(&f.certificateLife, "certificate-life", 24*time.Hour, "with --listen: how long certificates are valid; they are renewed after half of this time")
	fl.StringVar(&f.Certs, "certs", "", "folder with ca.crt, tls.crt and tls.key of the role controller, for the tracker; with --listen, the controller creates them")
	fl.BoolVar(&f.Plaintext, "plaintext", false, "use no TLS for the tracker: only for tests")
	cmd.MarkFlagsMutuallyExclusive("certs", "plaintext")
	fl.StringVar(&f.dir, "dir", "", "folder for the state from which an interrupted packing continues (required for the hub, and with --by-name-registry)")
	fl.StringVar(&f.kubeconfig, "kubeconfig", "", "kubeconfig of the API server (default: the cluster in which the controller runs)")
	fl.StringVar(&f.namespace, "namespace", "shoal-system", "namespace of the controller, with its lease and the Secrets that describe clusters")
	fl.StringVar(&f.pullNamespace, "pull-secret-namespace", "", "with --tracker: namespace into which hubs write pull Secrets. They use NAMESPACE-pull if they may not write to --namespace (default: --namespace)")
	fl.StringVar(&f.cluster, "cluster-name", "hub", "name of this cluster in the fleet, if it gets models (--tracker); empty: it gets none")
	fl.StringVar(&f.hubID, "hub-id", "", "identity of this hub in its clusters. A new hub with the identity of an old one takes over its models (default: the UID of the namespace kube-system)")
	fl.StringVar(&f.region, "region", "", "region of this cluster: it pulls models from the registry of its region, and a hub packs into that one")
	fl.BoolVar(&f.leaderElect, "leader-elect", false, "wait until no other controller is active: needed for more than one replica")
	fl.StringArrayVar(&f.reach, "reach", nil, cli.ReachHelp)
	fl.IntVar(&f.packs, "packs", 0, "number of models that are packed in parallel while no Pod waits for them (0: 2, or 16 with --packer=job)")
	fl.IntVar(&f.copies, "copies", 8, "number of copies between registries that run in parallel")
	cli.RegisterUploadFlags(fl, &f.uploads)
	fl.DurationVar(&f.recheck, "recheck", 10*time.Minute, "how often the controller checks that registries still have their images")
	fl.StringSliceVar(&f.roles.Namespaces, "role-namespaces", nil, "namespaces that may use the roles of hub, packing Jobs and mirrors for buckets and ECR; *: all (default: none)")
	fl.StringSliceVar(&f.roles.ACRNamespaces, "acr-role-namespaces", []string{}, "namespaces that may use these roles for ACR; *: all (default: none)")
	fl.StringSliceVar(&f.roles.Endpoints, "role-endpoints", nil, "endpoints of buckets that get a role's credentials besides the cloud's own, as http(s)://HOST[:PORT] or https://*.DOMAIN")
	fl.BoolVar(&f.makeNamespaces, "create-namespaces", false, "with --tracker: create the namespaces that models name and this cluster lacks")
	f.byName.register(fl)
	fl.BoolVar(&f.standby, "standby", false, "with --webhook: run neither role, and only admit the Pods with the annotation shoal.dev/use that the controller has missed")
	fl.StringSliceVar(&f.caches.Namespaces, "cache-namespaces", nil, "with --webhook: namespaces whose Pods may name a compile cache in the annotation shoal.dev/cache; *: all (default: none)")
	fl.StringVar(&f.caches.Image, "cache-image", "", "Shoal's image, with which these Pods unpack their cache")
	fl.StringSliceVar(&f.caches.PullSecrets, "cache-pull-secrets", nil, "Secrets in the Pods' namespaces with which nodes pull that image")
	f.signatures.register(fl)
	f.engine.register(fl)
	f.packer.register(fl)
	f.builtIn.register(fl)
	f.metadata.register(fl)
	f.RegisterBasics(cmd)
	return cmd
}

func runController(ctx context.Context, f *controllerFlags) error {
	switch {
	case f.standby && f.steering.listen == "":
		return errors.New("--standby needs --webhook")
	case f.standby:
	case !f.hub && f.tracker == "":
		return errors.New("there is nothing to run: give --tracker for a member, or remove --hub=false")
	case f.runsHub() && f.dir == "":
		return errors.New("--dir is needed: the hub saves its progress there, so that it can resume packing after an interruption")
	case f.packer.packer == "job" && f.Listen == "":
		return errors.New("--packer=job needs --listen, because packing Jobs report there")
	}
	if err := errors.Join(f.roles.Check(), f.engine.check(), f.metadata.parse(), f.signatures.load(f.runsHub(), f.Log)); err != nil {
		return err
	}
	f.pullNamespace = cmp.Or(f.pullNamespace, f.namespace)
	config, err := clientcmd.BuildConfigFromFlags("", f.kubeconfig)
	if err != nil {
		return err
	}
	config = kube.FollowProxyRule(config)
	config.QPS = -1 // the API server limits its clients itself; the limit of client-go, 5 per second, would slow down a large fleet
	config.Wrap(f.metadata.parsed.Wrap)
	ctrl.SetLogger(logr.FromSlogHandler(f.Log.Handler()))
	if f.standby {
		return f.runStandby(ctx, config)
	}
	if f.runsHub() {
		cli.LimitGarbage()
	}
	if f.Listen == "" {
		return f.run(ctx, config, nil)
	}
	server, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	issuer, err := authority.New(authority.Config{
		Client: server, Namespace: f.namespace, Cluster: f.cluster, SharedCA: f.sharedCA, Life: f.certificateLife, Log: f.Log,
	})
	if err != nil {
		return err
	}
	return daemon.RunWithServer(ctx, issuer.Run, func(ctx context.Context) error { return f.run(ctx, config, issuer) })
}

// run runs the hub and the member. issuer is nil if certificates are issued manually.
func (f *controllerFlags) run(ctx context.Context, config *rest.Config, issuer *authority.Authority) (err error) {
	f.Metrics = prometheus.NewRegistry() // without the metrics of the process, which the manager's registry has, too
	f.Gatherer = prometheus.Gatherers{metrics.Registry, f.Metrics}
	if f.tracker != "" || issuer != nil {
		if err := f.loadIdentity(ctx, issuer); err != nil {
			return err
		}
	}
	cfg := controller.Config{
		REST: config, Namespace: f.namespace, Cluster: f.cluster, Version: cli.ThisRelease().Version,
		LeaderElect: f.leaderElect, Deliveries: f.engine.deliveries, MirrorPods: f.mirrorPods, CompileCaches: f.caches,
		Authority: issuer, Serve: f.serve, Registerer: f.Metrics, Log: f.Log,
	}
	if cfg.ByName, err = f.byName.policy(f.signatures.policy); err != nil {
		return err
	}
	if f.runsHub() {
		if cfg.Hub, err = f.hubConfig(); err != nil {
			return err
		}
	}
	if f.tracker != "" {
		track, err := client.New(client.Config{URL: f.tracker, TLS: f.ClientTLS(certs.Tracker)})
		if err != nil {
			return err
		}
		defer track.Close()
		cfg.NodeTLS = f.ClientTLS(certs.Node)
		if cfg.Member, err = f.memberConfig(ctx, track); err != nil {
			return err
		}
	}
	return controller.Run(ctx, cfg)
}

func (f *controllerFlags) hubConfig() (*controller.HubConfig, error) {
	reach, err := cli.ParseReach(f.reach)
	if err != nil {
		return nil, err
	}
	jobs, err := f.packer.jobs(f.namespace)
	if err != nil {
		return nil, err
	}
	builtIn, err := f.builtIn.config(&f.Daemon)
	if err != nil {
		return nil, err
	}
	karmada, err := f.engine.karmada()
	if err != nil {
		return nil, err
	}
	if karmada != nil {
		karmada.REST.Wrap(f.metadata.parsed.Wrap)
	}
	return &controller.HubConfig{
		ID: f.hubID, Region: f.region, Karmada: karmada, BuiltIn: builtIn,
		Models: hub.Config{
			OpenSource: sources.Opener{Reach: reach}.Open, Reach: reach, Roles: f.roles,
			Jobs: jobs, StateDir: filepath.Join(f.dir, "packs"), OnlyByName: !f.hub,
			Signatures: f.signatures.policy, Signing: f.signatures.signing,
			ParallelPacks: f.packs, ParallelCopies: f.copies, Uploads: f.uploads, RecheckInterval: f.recheck, Log: f.Log,
		},
	}, nil
}

func (f *controllerFlags) memberConfig(ctx context.Context, track *client.Client) (*member.Config, error) {
	mirrors, err := cli.ParseMirrors(f.mirrors, f.Plaintext)
	if err != nil {
		return nil, err
	}
	cfg := &member.Config{
		Tracker: track, Namespace: f.pullNamespace, PeerNamespace: f.namespace, FluidProfile: f.fluidProfile,
		CreateNamespaces: f.makeNamespaces, Signatures: f.signatures.policy, Registerer: f.Metrics, Log: f.Log,
		ClaimMetadata: new(f.metadata.parsed.OfClaims()),
	}
	if len(mirrors) > 0 {
		cfg.Mirrors = prefetch.NewClient(mirrors, f.ClientTLS(certs.Mirror))
	}
	return cfg, f.steering.apply(ctx, &f.Daemon, cfg, len(f.byName.allowed.Namespaces)+len(f.caches.Namespaces) > 0)
}

// loadIdentity loads the controller's certificate. If issuer is not nil, it issues and renews that certificate.
func (f *controllerFlags) loadIdentity(ctx context.Context, issuer *authority.Authority) error {
	self := certs.Identity{Role: certs.Controller, Cluster: f.cluster}
	if issuer == nil {
		return f.LoadIdentity(ctx, self)
	}
	if f.Certs == "" {
		return errors.New("--listen needs --certs: the controller stores its own certificate there")
	}
	if err := issuer.WaitReady(ctx); err != nil {
		return err
	}
	return f.LoadRenewed(ctx, self, issuer.Trusted, issuer.SignOwn)
}

// serve is controller.Config.Serve.
func (f *controllerFlags) serve(ctx context.Context, pods http.Handler) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.ServeAdmin(ctx, nil) })
	group.Go(func() error { return f.RenewIdentity(ctx) })
	if pods != nil {
		group.Go(func() error {
			l, err := f.Bind(ctx, "certificates", f.Listen)
			if err != nil {
				return err
			}
			return f.Serve(ctx, l, f.tlsForPods(), pods)
		})
	}
	return group.Wait()
}

// tlsForPods asks only the readers of drafts for a certificate. Other callers may have none yet, or one that
// has expired, and authenticate with a token.
func (f *controllerFlags) tlsForPods() *tls.Config {
	config, mixed := f.Bundle().OpenServer(), f.Bundle().MixedServer()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if hello.ServerName != draft.ServerName {
			return nil, nil //nolint:nilnil // nil keeps the configuration
		}
		return mixed.GetConfigForClient(hello)
	}
	return config
}
