//go:build linux

package forwarder

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
)

// forwarderLeaveTime is how long a forwarder works after SIGTERM. Its Service still sends connections for a moment.
const forwarderLeaveTime = 5 * time.Second

// Command is the program of the Pods that the chart's forwarder.enabled adds.
func Command() *cobra.Command {
	d := daemon.Daemon{Name: "forwarder"}
	cmd := &cobra.Command{
		Use: "forwarder IP:PORT=HOST:PORT...", Short: "Pass connections from ports of a node to Services",
		Hidden: true, Args: cli.AtLeast("IP:PORT=HOST:PORT"),
		RunE: func(cmd *cobra.Command, routes []string) error { return runForwarder(cmd.Context(), &d, routes) },
	}
	d.RegisterBasics(cmd)
	return cmd
}

func runForwarder(ctx context.Context, d *daemon.Daemon, routes []string) error {
	targets := map[net.Listener]string{}
	for _, route := range routes {
		address, target, _ := strings.Cut(route, "=")
		if _, _, err := net.SplitHostPort(target); err != nil {
			return fmt.Errorf("%q: write IP:PORT=HOST:PORT", route)
		}
		l, err := d.Bind(ctx, target, address)
		if err != nil {
			return fmt.Errorf("%w: choose another port in the chart's forwarder.ports", err)
		}
		defer l.Close()
		targets[l] = target
	}
	working, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(forwarderLeaveTime, stop) })()
	group, working := errgroup.WithContext(working)
	for l, target := range targets {
		group.Go(func() error { return Serve(working, l, target, d.Log) })
	}
	group.Go(func() error { return d.ServeAdmin(working, nil) })
	return group.Wait()
}
