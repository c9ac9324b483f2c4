// Command shoal delivers large AI models to the machines that serve them.
//
// This package parses flags and connects components. These files run the long-running components:
//
//	controller.go    the controller; packjob.go runs its packing Jobs
//	registry.go      the built-in registry of a hub; registrycheck.go checks it
//	tracker.go       the tracker of a region
//	mirror.go        the mirror of a region
//	peer.go          the peer of a node; its parts are in peer_parts.go, endpoint.go, gossip.go and yield.go
//	hubendpoint.go   the sidecar that answers for a model hub in a Pod
//
// These files have the commands for people:
//
//	images/          push, pull, copy and inspect: images in registries
//	distribute.go    from a model hub or a folder to a claim
//	refresh.go       moves a model that Pods name to a new commit
//	sign.go          runs cosign on the image of a model
//	cache.go         saves and restores compile caches
//	distribution.go  apply, plan, status and explain: ModelDistributions
//	cluster.go       the clusters of a hub
//	desired.go       what the nodes of a region should have, and their progress
//	memory.go        how much of a model is in memory
//	certs.go         certificates for a region without Kubernetes
//	uninstall.go     removes Shoal from a cluster; peeruninstall.go from a node
//	help.go          the groups and examples of shoal --help
//	version.go       the version of the program
//	demo.go          everything on one machine
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/cmd/shoal/images"
	"github.com/shoal-project/shoal/cmd/shoal/internal/usage"
	"github.com/shoal-project/shoal/internal/egress"
)

// exitInterrupted is the exit code that shells report for a program interrupted by ^C.
const exitInterrupted = 130

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal ends ctx, so that the command can finish properly. stop restores the default for the second one, which
	// ends the process at once.
	context.AfterFunc(ctx, stop)
	egress.FollowByDefault()
	err := root().ExecuteContext(ctx)
	code := 1
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted") // err only says which call noticed it first
		code = exitInterrupted
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "shoal:", err)
		os.Exit(code)
	}
}

func root() *cobra.Command {
	cmd := &cobra.Command{
		Use:           "shoal",
		Short:         "Deliver large AI models to the machines that serve them",
		Long:          rootHelp,
		Example:       rootExamples,
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       charts.Version(),
	}
	cmd.SetVersionTemplate(thisRelease().String() + "\n")
	cmd.AddCommand(images.Commands()...)
	cmd.AddCommand(distributeCommand(), refreshCommand(), pinCommand(), signCommand(), cacheCommand(), migrateCommand())
	cmd.AddCommand(dashboardCommand(), doctorCommand())
	cmd.AddCommand(certsCommand(), desiredCommand(), planCommand(), applyCommand(), statusCommand(), explainCommand(), clusterCommand(), uninstallCommand(), versionCommand())
	cmd.AddCommand(linuxCommands()...)
	groupCommands(cmd)
	usage.Walk(cmd, usage.AddOutput)
	usage.Walk(cmd, addCompletions)
	return cmd
}
