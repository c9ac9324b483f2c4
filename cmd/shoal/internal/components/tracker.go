//go:build linux

package components

import (
	"context"
	"errors"
	"os"
	"runtime/debug"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/cmd/shoal/internal/httpserver"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker"
)

// TrackerCommand returns shoal tracker.
func TrackerCommand() *cobra.Command {
	d := daemon.Daemon{Name: "tracker"}
	cfg := tracker.DefaultConfig()
	cmd := &cobra.Command{
		Use:   "tracker",
		Short: "Run the tracker of a region, which coordinates the transfers of its nodes",
		Long: `Run the tracker of a region. It knows which node has which pieces, decides which node fetches a piece from the mirror, and
tells the nodes which models they should have.

The tracker stores nothing on disk and can be restarted at any time: nodes and the controller send everything again.`,
		Example: "  shoal tracker --listen 10.0.0.1:7070 --certs certs/tracker",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return runTracker(cmd.Context(), &d, cfg) },
	}
	d.Register(cmd, "127.0.0.1:7070")
	fl := cmd.Flags()
	fl.IntVar(&cfg.MaxNodes, "max-nodes", cfg.MaxNodes, "how many nodes all clusters of the region may have")
	fl.IntVar(&cfg.MaxModels, "max-models", cfg.MaxModels, "how many models each cluster may have")
	fl.IntVar(&cfg.MaxSwarms, "max-swarms", cfg.MaxSwarms, "how many different layers the nodes may share")
	fl.Var((*cli.Size)(&cfg.SwarmBytes), "swarm-memory", "limit of the memory that records which node has which piece")
	return cmd
}

func runTracker(ctx context.Context, d *daemon.Daemon, cfg tracker.Config) error {
	if min(cfg.MaxNodes, cfg.MaxModels, cfg.MaxSwarms) < 1 || cfg.SwarmBytes < 1 {
		return errors.New("--max-nodes, --max-models, --max-swarms and --swarm-memory have to be above 0")
	}
	if err := d.LoadIdentity(ctx, certs.Identity{Role: certs.Tracker}); err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(20) // most of its memory stays in use, and the default would double it
	}
	cfg.Identify, cfg.Version = d.Identify(), cli.ThisRelease().Version
	cfg.Registerer, cfg.Logger, cfg.Lease.Slack = d.Metrics, d.Log, d.Slack.Nodes
	server, err := tracker.New(cfg)
	if err != nil {
		return err
	}
	l, err := d.Bind(ctx, "tracker", d.Listen)
	if err != nil {
		return err
	}
	config := d.ServerTLS(certs.Node, certs.Mirror, certs.Controller, certs.Client)
	if config != nil {
		l = httpserver.QueueHandshakes(l)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.ServeAdmin(ctx, nil) })
	group.Go(func() error { return d.RenewIdentity(ctx) })
	// When ctx ends, Run answers the waiting long polls. Without that, Serve would wait for them until the drain
	// timeout.
	group.Go(func() error { return server.Run(ctx) })
	group.Go(func() error { return d.Serve(ctx, l, config, server.Handler()) })
	return group.Wait()
}
