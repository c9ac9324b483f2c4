//go:build linux

package components

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/memorylimit"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/mirror"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/peer/memory"
	"github.com/shoal-project/shoal/tracker/client"
)

type mirrorFlags struct {
	daemon.Daemon
	dir       string
	upstreams []string
	tracker   string
	builtIn   string
	drafts    string
	quota     cli.Size
	keepFree  cli.KeepFree
	parallel  int
	reach     []string
	shared    sharedFlags
}

// MirrorCommand returns shoal mirror.
func MirrorCommand() *cobra.Command {
	f := mirrorFlags{Daemon: daemon.Daemon{Name: "mirror"}, keepFree: cli.KeepFree{Bytes: cli.GiB}}
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Run a registry mirror for the nodes of a region",
		Long: `Run a registry mirror for the nodes of a region. It reads each blob from the registry once, however many nodes ask for it,
verifies it, and stores it.

The mirror reads only the registries of --upstream and, with --tracker, those that the ModelReplicas of the region's
clusters name. With --tracker, a node can read only the models of its own cluster, and images that their registry gives to
everybody or to the Pod that asks. Without --tracker, a node can read everything that the mirror can. So the mirror uses
the logins of docker login only with --tracker and --certs. Otherwise it has only those that --upstream names.

With --shared-endpoint, it also caches Hugging Face and ModelScope for their own clients (docs/shared-endpoint.md). That
needs neither --upstream nor --certs.

A value of --upstream is the registry's name in image references, NAME=http(s)://HOST[:PORT] for another address, or an object.
Objects are easier to write in the file of --config:

  upstream:
  - docker.io=https://registry-1.docker.io
  - name: reg.example.com
    address: https://reg.internal:5000/prefix      # default: https:// and the name
    ca: /etc/shoal/reg-ca.crt                      # trusted in addition to the system's authorities
    clientCert: /etc/shoal/reg-client/tls.crt      # if the registry demands a client certificate
    clientKey: /etc/shoal/reg-client/tls.key       # default: the file of clientCert
    credentials: /etc/shoal/pull/.dockerconfigjson # read again when it changes
    rate: 200MiB                                   # limit of bytes per second
  - name: models-registry-vpc.cn-hangzhou.cr.aliyuncs.com
    acr: {instanceId: cri-kmsiwlxxdcvaduwb}        # temporary credentials (docs/logins.md)`,
		Example: `  shoal mirror --dir /var/lib/shoal --tracker https://tracker:7070 --certs /etc/shoal/certs
  shoal mirror --dir /var/lib/shoal --upstream registry.example.com --certs /etc/shoal/certs
  shoal mirror --dir /var/lib/shoal --shared-endpoint`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runMirror(cmd.Context(), &f) },
	}
	fl := cmd.Flags()
	fl.StringVar(&f.dir, "dir", "", "folder for blobs and manifests (required)")
	fl.StringArrayVar(&f.upstreams, "upstream", nil, "registry that the mirror can read (repeatable; see above)")
	fl.StringVar(&f.tracker, "tracker", "", "address of the region's tracker, https://HOST:PORT: also read the registries of ModelReplicas, and evict desired models last")
	fl.StringVar(&f.builtIn, "built-in-registry", "", "address of shoal registry, https://HOST:PORT: read the images of "+builtin.Host+" there")
	fl.StringVar(&f.drafts, "drafts", "", "with --built-in-registry: address of the controller's --listen, https://HOST:PORT: read models there before they are packed")
	fl.Var(&f.quota, "quota", "limit of the mirror's disk usage, such as 500GiB (default: no limit but --keep-free)")
	fl.Var(&f.keepFree, "keep-free", cli.KeepFreeHelp)
	fl.IntVar(&f.parallel, "parallel", 0, "limit of parallel requests for one blob; the mirror uses several only if that is faster (0: 64)")
	fl.StringArrayVar(&f.reach, "reach", nil, cli.ReachHelp)
	f.shared.register(fl)
	f.Register(cmd, "127.0.0.1:7071")
	return cmd
}

func runMirror(ctx context.Context, f *mirrorFlags) (err error) {
	servesNodes := len(f.upstreams) > 0 || f.tracker != ""
	if f.dir == "" || !servesNodes && !f.shared.enabled {
		return errors.New("--dir is needed, and --tracker or --upstream: they say which registries the mirror can read. " +
			"To cache only Hugging Face and ModelScope, give --dir and --shared-endpoint")
	}
	if err := f.shared.check(); err != nil {
		return err
	}
	if servesNodes {
		if err := f.LoadIdentity(ctx, certs.Identity{Role: certs.Mirror}); err != nil {
			return err
		}
	}
	reach, err := cli.ParseReach(f.reach)
	if err != nil {
		return err
	}
	registries := upstreams.Opener{Reach: reach, Registerer: f.Metrics}
	defer registries.Close()
	cfg, err := f.mirrorConfig(&registries)
	if err != nil {
		return err
	}
	if f.tracker != "" {
		track, err := client.New(client.Config{URL: f.tracker, TLS: f.ClientTLS(certs.Tracker)})
		if err != nil {
			return err
		}
		defer track.Close()
		cfg.Tracker = track
	}
	m, err := mirror.New(cfg) //nolint:contextcheck // Run gets the context
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	cache, err := memory.NewKeeper(memory.KeeperConfig{OtherFiles: f.dir, Logger: f.Log})
	if err != nil {
		return err
	}
	ports, err := f.bindPorts(ctx, m, servesNodes)
	if err != nil {
		return err
	}
	return daemon.RunWithServer(ctx, m.Run, func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error { return f.ServeAdmin(ctx, nil) })
		group.Go(func() error { return f.RenewIdentity(ctx) })
		group.Go(func() error { return cache.Run(ctx) })
		for _, p := range ports {
			group.Go(func() error { return f.Serve(ctx, p.listener, p.tls, p.handler) })
		}
		return group.Wait()
	})
}

// port is one for nodes, or that of the shared endpoint.
type port struct {
	listener net.Listener
	tls      *tls.Config
	handler  http.Handler
}

func (f *mirrorFlags) bindPorts(ctx context.Context, m *mirror.Mirror, servesNodes bool) (ports []port, _ error) {
	if f.shared.enabled {
		config, err := f.shared.serverTLS()
		if err != nil {
			return nil, err
		}
		l, err := f.Bind(ctx, "shared endpoint", f.shared.listen)
		if err != nil {
			return nil, err
		}
		ports = append(ports, port{l, config, m.SharedHandler()})
	}
	if !servesNodes {
		return ports, nil
	}
	l, err := f.Bind(ctx, "mirror", f.Listen)
	return append(ports, port{l, f.ServerTLS(certs.Node, certs.Mirror, certs.Controller, certs.Client), m.Handler()}), err
}

func (f *mirrorFlags) mirrorConfig(registries *upstreams.Opener) (cfg mirror.Config, err error) {
	cfg = mirror.Config{
		Dir: f.dir, Quota: int64(f.quota), Parallel: f.parallel,
		Reach: registries.Addresses(), ACR: registries.ReplicaCredentials, ECR: new(cloud.AWS).ECRLogin,
		SharedEndpoint: f.shared.config(f.Slack), Identify: f.Identify(), Version: cli.ThisRelease().Version, Registerer: f.Metrics, Logger: f.Log,
	}
	if cfg.Name, err = os.Hostname(); err != nil {
		return cfg, err
	}
	if cfg.KeepFree, err = f.keepFree.BytesIn(f.dir); err != nil {
		return cfg, err
	}
	if cfg.Upstreams, err = registries.OpenAll(f.upstreams); err != nil || f.builtIn == "" {
		return cfg, err
	}
	address, err := builtin.ParseAddress(f.builtIn)
	if err != nil {
		return cfg, fmt.Errorf("--built-in-registry: %w", err)
	}
	if f.Bundle() == nil || f.tracker == "" {
		return cfg, errors.New("--built-in-registry needs --certs and --tracker: without them, everybody could read its images")
	}
	cfg.Upstreams = append(cfg.Upstreams, mirror.Upstream{
		Name: builtin.Host, Registry: address, Direct: true, Credential: registry.ByHost(auth.StaticCredential("", auth.EmptyCredential)),
		TLS: certs.AnonymousClient(f.Bundle().Trusted, certs.Registry), OwnTLS: f.ClientTLS(certs.Registry),
	})
	return cfg, f.addDrafts(&cfg)
}

// draftMemory has room for two large files of a model, because one CPU computes the sha256 of each, and for another model.
const draftMemory = 2 * cli.GiB

func (f *mirrorFlags) addDrafts(cfg *mirror.Config) error {
	if f.drafts == "" {
		return nil
	}
	address, err := builtin.ParseAddress(f.drafts)
	if err != nil {
		return fmt.Errorf("--drafts: %w", err)
	}
	cfg.Drafts = &mirror.Upstream{
		Registry: address, TLS: certs.AnonymousClient(f.Bundle().Trusted, certs.Controller), OwnTLS: f.ClientTLS(certs.Controller),
	}
	cfg.Drafts.TLS.ServerName, cfg.Drafts.OwnTLS.ServerName = draft.ServerName, draft.ServerName
	cfg.DraftMemory = min(draftMemory, memorylimit.Of(os.DirFS("/sys/fs/cgroup"))/2)
	return nil
}
