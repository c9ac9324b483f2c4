package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/fleet"
	"github.com/shoal-project/shoal/controller/clusters"
)

func clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Add clusters to a hub, list and remove them",
		Long: `Add clusters to a hub, list and remove them. The commands use your kubeconfig: --hub-context is the context of the hub, and
--context that of the cluster.`,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(clusterAddCommand(), clusterListCommand(), clusterRemoveCommand())
	return cmd
}

// hubFlags choose the hub.
type hubFlags struct {
	kubeconfig, context, namespace string
}

func (f *hubFlags) register(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.kubeconfig, "kubeconfig", "", "kubeconfig file with the contexts (default: $KUBECONFIG, then ~/.kube/config)")
	fl.StringVar(&f.context, "hub-context", "", "context of the hub (default: the current context)")
	fl.StringVar(&f.namespace, "hub-namespace", "shoal-system", "namespace of Shoal in the hub")
}

func (f *hubFlags) open(ctx context.Context, warnings io.Writer) (*fleet.Hub, error) {
	config, _, err := f.kube().load(warnings)
	if err != nil {
		return nil, err
	}
	return fleet.NewHub(ctx, config, f.namespace)
}

func (f *hubFlags) kube() *kubeFlags { return &kubeFlags{kubeconfig: f.kubeconfig, context: f.context} }

// memberFlags choose a cluster of the fleet.
type memberFlags struct{ fleet.Access }

func (f *memberFlags) register(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.Context, "context", "", "context of the cluster")
	fl.StringVarP(&f.Namespace, "namespace", "n", "shoal-system", "namespace of Shoal in the cluster")
}

func (f *memberFlags) open(ctx context.Context, kubeconfig string, warnings io.Writer) (*fleet.Cluster, error) {
	kube := kubeFlags{kubeconfig: kubeconfig, context: f.Context}
	config, _, err := kube.load(warnings)
	if err != nil {
		return nil, err
	}
	return fleet.NewCluster(ctx, config, f.Namespace)
}

func clusterAddCommand() *cobra.Command {
	var f hubFlags
	var m memberFlags
	var e fleet.Description
	cmd := &cobra.Command{
		Use:   "add NAME --context CONTEXT",
		Short: "Add a cluster to a hub, or renew its credentials",
		Long: `Add a cluster to a hub. Shoal must be installed in both.

The command creates a token for the account shoal-hub in the cluster, checks it, and stores it in the hub. This account can
write only ModelReplicas and the Secrets with which their images are pulled. The hub then delivers the models of all
ModelDistributions that choose the cluster.

The hub renews the token after a quarter of its life. If hub and cluster are apart until it expires, run the command again.
That also changes the address, region or labels. What you do not give stays unchanged. The old token is revoked after the hub
has the new one.`,
		Example: `  shoal cluster add beijing-1 --context beijing-1 --hub-context hub --region cn-beijing
  shoal cluster add beijing-1 --context beijing-1 --hub-context hub --server https://10.0.0.5:6443 --labels env=production`,
		Args: cli.Args("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			e.Name = args[0]
			hub, err := f.open(cmd.Context(), cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			member, err := m.open(cmd.Context(), f.kubeconfig, cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			added, err := hub.Add(cmd.Context(), member, e)
			if errors.Is(err, fleet.ErrNotInstalled) {
				return fmt.Errorf("cluster %s: %w. Install Shoal there, or give its namespace with --namespace:\n  %s", e.Name, err, m.InstallCommand(e))
			}
			if err != nil {
				return err
			}
			added.Print(cmd.OutOrStdout(), cmd.ErrOrStderr(), e.Name)
			return nil
		},
	}
	f.register(cmd)
	m.register(cmd)
	_ = cmd.MarkFlagRequired("context") // fails only for a flag that does not exist
	fl := cmd.Flags()
	fl.StringVar(&e.Server, "server", "", "URL at which the hub reaches the cluster's API server (default: the one that the hub has, or that of the context)")
	fl.StringVar(&e.Region, "region", "", "region of the cluster, which pulls models from the registry of its region")
	fl.StringToStringVar(&e.Labels, "labels", nil, "labels with which ModelDistributions can choose the cluster, KEY=VALUE,...")
	fl.DurationVar(&e.TokenLife, "token-life", 0, "how long each token of the hub is valid, from 10m to 720h (default: as before, or 24h)")
	return cmd
}

func clusterListCommand() *cobra.Command {
	var f hubFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the clusters of a hub, and their problems",
		Long: `List the clusters of a hub, without the hub itself. The command asks each cluster for its ModelReplicas, with the credentials
of the hub, but from this machine. STATUS is Ready, or the reason why this fails.`,
		Example: "  shoal cluster list --hub-context hub",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			hub, err := f.open(cmd.Context(), cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			all, err := hub.List(cmd.Context())
			if err != nil {
				return err
			}
			return fleet.PrintList(cmd.OutOrStdout(), all, asJSON)
		},
	}
	f.register(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

func clusterRemoveCommand() *cobra.Command {
	var f hubFlags
	var m memberFlags
	var force bool
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a cluster from a hub",
		Long: `Remove a cluster from a hub. With --context, the hub's token in the cluster is revoked, too.

First remove the cluster from the targets of all ModelDistributions, so that the hub deletes its models there. The command
refuses to continue while there are any. With --force it continues, and the models stay in the cluster.

After a hub has moved to a fleet engine, the command deletes only the credentials that the hub no longer uses.`,
		Example: "  shoal cluster remove beijing-1 --context beijing-1 --hub-context hub",
		Args:    cli.Args("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, name, stderr := cmd.Context(), args[0], cmd.ErrOrStderr()
			hub, err := f.open(ctx, stderr)
			if err != nil {
				return err
			}
			c, known, err := hub.Find(ctx, name)
			if err != nil {
				return err
			}
			if !known && m.Context == "" {
				return fmt.Errorf("the hub has no cluster %s: see shoal cluster list", name)
			}
			var deliveries []fleet.Delivery
			if known && !hub.UsesEngine() {
				if deliveries, err = f.deliveries(ctx, c, stderr); err != nil {
					return err
				}
				if len(deliveries) > 0 && !force {
					return fleet.NewStillDeliversError(name, deliveries)
				}
			}
			var member *fleet.Cluster
			if m.Context != "" {
				if member, err = m.open(ctx, f.kubeconfig, stderr); err != nil {
					return err
				}
			}
			revoked, err := hub.Remove(ctx, name, member)
			if err != nil {
				return err
			}
			if hub.UsesEngine() {
				m.PrintRevoked(cmd.OutOrStdout(), name, revoked)
				return nil
			}
			m.PrintRemoved(cmd.OutOrStdout(), name, known, revoked, deliveries)
			return nil
		},
	}
	f.register(cmd)
	m.register(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "continue even if ModelDistributions still deliver to the cluster; their models stay there")
	return cmd
}

// deliveries returns the models that the hub delivers to c.
func (f *hubFlags) deliveries(ctx context.Context, c clusters.Cluster, warnings io.Writer) ([]fleet.Delivery, error) {
	client, err := f.kube().distributions(warnings)
	if err != nil {
		return nil, err
	}
	all, err := client.All(ctx)
	if err != nil {
		return nil, err
	}
	return fleet.Deliveries(c, all), nil
}
