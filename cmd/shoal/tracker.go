//go:build linux

package main

import (
	"context"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker"
)

func trackerCommand() *cobra.Command {
	d := daemon.Daemon{Name: "tracker"}
	cmd := &cobra.Command{
		Use:   "tracker",
		Short: "Run the tracker of a region, which coordinates the transfers of its nodes",
		Long: `Run the tracker of a region. It knows which node has which pieces, decides which node fetches a piece from the mirror, and
tells the nodes which models they should have.

The tracker stores nothing on disk and can be restarted at any time: nodes and the controller send everything again.`,
		Example: "  shoal tracker --listen 10.0.0.1:7070 --certs certs/tracker",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return runTracker(cmd.Context(), &d) },
	}
	d.Register(cmd, "127.0.0.1:7070")
	return cmd
}

func runTracker(ctx context.Context, d *daemon.Daemon) error {
	if err := d.LoadIdentity(ctx, certs.Identity{Role: certs.Tracker}); err != nil {
		return err
	}
	server, err := tracker.New(tracker.Config{Identify: d.Identify(), Version: thisRelease().Version, Registerer: d.Metrics, Logger: d.Log})
	if err != nil {
		return err
	}
	l, err := d.Bind(ctx, "tracker", d.Listen)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.ServeAdmin(ctx, nil) })
	group.Go(func() error { return d.RenewIdentity(ctx) })
	// When ctx ends, Run answers the waiting long polls. Without that, Serve would wait for them until the drain
	// timeout.
	group.Go(func() error { return server.Run(ctx) })
	group.Go(func() error {
		return d.Serve(ctx, l, d.ServerTLS(certs.Node, certs.Mirror, certs.Controller, certs.Client), server.Handler())
	})
	return group.Wait()
}
