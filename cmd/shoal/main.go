// Command shoal delivers large AI models to the machines that serve them.
//
// The long-running components have a package each below internal, which parses their flags and connects their parts:
// controllercmd, registrycmd, trackercmd, mirrorcmd, peercmd, hubendpoint and forwarder. commands_linux.go lists them.
//
// This package has the commands for people:
//
//	images/          push, pull, copy, inspect and verify: images in registries
//	distribute.go    from a model hub, a bucket or a folder to a claim
//	distribution.go  apply, plan, status and explain: ModelDistributions
//	refresh.go       moves a model that Pods name to a new commit
//	keep.go          keeps such a model for good
//	pin.go           prints a ModelDistribution that names the packed commit
//	sign.go          runs cosign on the image of a model
//	cache.go         saves and restores compile caches
//	migrate.go       lets a workload use a model of Shoal instead of its own download
//	cluster.go       the clusters of a hub
//	dashboard.go     serves the web page
//	doctor.go        checks a cluster, and names remedies
//	desired.go       what the nodes of a region should have, and their progress
//	memory.go        how much of a model is in memory
//	certs.go         certificates for a region without Kubernetes
//	uninstall.go     removes Shoal from a cluster
//	version.go       the version of the program
//	demo.go          everything on one machine
//
// They share kubeconfig.go, which chooses a cluster, completion.go, and help.go with the groups and examples of shoal --help.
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
	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/images"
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
	cmd.SetVersionTemplate(cli.ThisRelease().String() + "\n")
	cmd.AddCommand(images.Commands(builtInFlags)...)
	cmd.AddCommand(distributeCommand(), refreshCommand(), pinCommand(), signCommand(), cacheCommand(), migrateCommand())
	cmd.AddCommand(deleteImageCommand(), keepCommand())
	cmd.AddCommand(dashboardCommand(), doctorCommand())
	cmd.AddCommand(certsCommand(), desiredCommand(), planCommand(), applyCommand(), statusCommand(), explainCommand(), clusterCommand(), uninstallCommand(), versionCommand())
	cmd.AddCommand(linuxCommands()...)
	groupCommands(cmd)
	cli.Walk(cmd, cli.AddOutput)
	cli.Walk(cmd, addCompletions)
	return cmd
}
