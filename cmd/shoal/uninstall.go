package main

import (
	"os"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/uninstall"
)

func uninstallCommand() *cobra.Command {
	var kube kubeFlags
	var cfg uninstall.Config
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Restore the nodes of a cluster before Shoal is removed (helm uninstall runs this)",
		Long: `Prepare a cluster for the removal of Shoal. "helm uninstall" runs this command first.

The command refuses while Pods have models mounted, because Kubernetes could not delete these Pods without Shoal.

It stops the controller, removes Shoal's finalizers from all ModelDistributions and ModelReplicas, and restores every node:
it removes Shoal's changes to the configuration of containerd, and the peer's folder. Images of the built-in registry stay.
At the end, it prints the nodes that did not answer, and a command that restores them later.`,
		Example: "  shoal uninstall --namespace shoal-system",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, namespace, err := kube.load(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if cfg.Kube, err = kubernetes.NewForConfig(config); err != nil {
				return err
			}
			objects, err := dynamic.NewForConfig(config)
			if err != nil {
				return err
			}
			cfg.Replicas = objects.Resource(shoalv1alpha1.GroupVersion().WithResource("modelreplicas"))
			cfg.Distributions = objects.Resource(v1alpha1.GroupVersion().WithResource("modeldistributions"))
			cfg.Namespace, cfg.Out = namespace, cmd.OutOrStdout()
			cfg.Release = uninstall.Release{ // the chart's hook sets them
				Name: os.Getenv("SHOAL_HELM_RELEASE"), Namespace: os.Getenv("SHOAL_HELM_NAMESPACE"), Revision: os.Getenv("SHOAL_HELM_REVISION"),
			}
			return uninstall.Run(cmd.Context(), cfg)
		},
	}
	kube.register(cmd)
	cmd.Flags().BoolVar(&cfg.KeepModels, "keep-models", false, "keep the models on the nodes' disks")
	cmd.Flags().BoolVar(&cfg.CRDsStay, "keep-crds", true, "say at the end that the CustomResourceDefinitions stay. This changes only the message: the value crds.keep of the chart decides")
	cmd.Flags().DurationVar(&cfg.Timeout, "timeout", 2*time.Minute, "continue without nodes that make no progress for this long")
	return cmd
}
