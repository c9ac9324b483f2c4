package main

import (
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

const deleteImageHelp = `Delete an image that the built-in registry has retained after the deletion of its ModelDistribution. shoal status lists
these images. IMAGE is NAMESPACE/MODEL:VERSION, or MODEL:VERSION in your namespace.

The image is deleted even if it is the last copy of its files. That ends its version: if you apply the ModelDistribution
again, it gets the files that its source has then.

The command waits until the image is gone, which is after the last Pod with the model's claim has ended. The deletion
continues after ^C. You need the ClusterRole shoal-model-editor in the image's namespace. If that namespace is deleted,
you need the role in Shoal's own.`

func deleteImageCommand() *cobra.Command {
	var kube kubeFlags
	var shoalNamespace string
	cmd := &cobra.Command{
		Use:     "delete-image IMAGE",
		Short:   "Delete a retained image from the built-in registry",
		Long:    deleteImageHelp,
		Example: "  shoal delete-image team-a/chat:v1",
		Args:    cli.Between(1, "IMAGE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			client.ShoalNamespace = shoalNamespace
			return client.DeleteImage(cmd.Context(), args[0], cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	kube.register(cmd)
	cmd.Flags().StringVar(&shoalNamespace, "shoal-namespace", "shoal-system", "namespace of Shoal, which lists the images of deleted namespaces")
	return cmd
}
