package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/dashboard"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
)

type dashboardFlags struct {
	kube    viewFlags
	tracker desiredFlags
	listen  string
	open    bool
}

func dashboardCommand() *cobra.Command {
	var f dashboardFlags
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Open a web page that shows where every model is",
		Long: `Open a web page that shows which nodes have which model, the transfers, the disks, and what holds a model back. On a hub,
it shows all clusters. The page updates itself, and changes nothing. The command serves it on this machine until ^C.

It shows what your kubeconfig may read: the ModelDistributions of all namespaces, or else of your own. For the nodes, you
need the ClusterRole shoal-viewer. Without Kubernetes, give --tracker and --certs.`,
		Example: "  shoal dashboard\n  shoal dashboard --tracker https://tracker:7070 --certs certs/client",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	f.kube.register(cmd)
	fl := cmd.Flags()
	fl.Lookup("namespace").Usage = "show only the models of this namespace (default: all that you may read)"
	fl.StringVar(&f.listen, "listen", "127.0.0.1:0", "loopback IP:PORT of the page; port 0 chooses a free port")
	fl.BoolVar(&f.open, "open", true, "start a browser: that of $BROWSER, or the default one")
	fl.StringVar(&f.tracker.tracker, "tracker", "", "show a region without Kubernetes: address of its tracker, https://HOST:PORT")
	fl.StringVar(&f.tracker.certs, "certs", "", "with --tracker: folder with ca.crt, tls.crt and tls.key of the role client or controller")
	fl.BoolVar(&f.tracker.plaintext, "plaintext", false, "use no TLS, for a tracker with --plaintext")
	cmd.MarkFlagsMutuallyExclusive("certs", "plaintext")
	for _, name := range []string{"kubeconfig", "context", "namespace", "shoal-namespace"} {
		cmd.MarkFlagsMutuallyExclusive("tracker", name)
	}
	return cmd
}

func (f *dashboardFlags) run(ctx context.Context, out, warnings io.Writer) (err error) {
	cfg := dashboard.Config{Listen: f.listen}
	switch hasIdentity := f.tracker.certs != "" || f.tracker.plaintext; {
	case hasIdentity != (f.tracker.tracker != ""):
		return errors.New("give --tracker together with --certs or --plaintext")
	case hasIdentity:
		track, err := f.tracker.connect()
		if err != nil {
			return err
		}
		defer track.Close()
		cfg.Title, cfg.Read = f.tracker.tracker, dashboard.FromTracker(track)
	default:
		distributions, nodes, err := f.kube.connect(warnings)
		if err != nil {
			return err
		}
		cfg.Title, cfg.Read = f.kube.contextName(), dashboard.FromCluster(distributions, nodes)
		if first := cfg.Read(ctx); first.DistributionsErr != nil && first.FleetErr != nil {
			return fmt.Errorf("there is nothing to show:\n  %w\n  %w", first.DistributionsErr, first.FleetErr)
		}
	}
	p, err := dashboard.Listen(ctx, cfg)
	if err != nil {
		return err
	}
	p.Announce(out, f.open)
	return p.Serve(ctx)
}

// viewFlags choose a cluster, and the Shoal in it that knows the nodes.
type viewFlags struct {
	kubeFlags
	shoalNamespace string
}

func (f *viewFlags) register(cmd *cobra.Command) {
	f.kubeFlags.register(cmd)
	cmd.Flags().StringVar(&f.shoalNamespace, "shoal-namespace", "shoal-system", "namespace of Shoal, whose controller lists the nodes")
}

func (f *viewFlags) connect(warnings io.Writer) (*distribution.Client, *nodeview.Client, error) {
	config, namespace, err := f.load(warnings)
	if err != nil {
		return nil, nil, err
	}
	distributions, err := distribution.NewClient(config, namespace, f.namespace != "")
	if err != nil {
		return nil, nil, err
	}
	nodes, err := nodeview.NewClient(config, f.shoalNamespace)
	return distributions, nodes, err
}

// contextName returns the name of the kubeconfig's context.
func (f *viewFlags) contextName() string {
	file, _ := f.loader().RawConfig() // load has reported the error
	return cmp.Or(f.context, file.CurrentContext, "this cluster")
}
