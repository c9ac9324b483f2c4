package main

import (
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

const pinHelp = `Print a ModelDistribution with the commit that was packed in place of its branch, or with the digest of its source
image. Keep that file in Git: it gives the same files even if the cluster and all registries are lost.

The command changes nothing, and the cluster accepts the file as an update. A bucket or a volume has no commits, so it
cannot be pinned. SOURCE, such as hf://Qwen/Qwen3-8B, stands for the one ModelDistribution with that source.`

func pinCommand() *cobra.Command {
	var kube kubeFlags
	cmd := &cobra.Command{
		Use:     "pin NAME | SOURCE",
		Short:   "Print a ModelDistribution that names the packed commit",
		Long:    pinHelp,
		Example: "  shoal pin qwen3-8b-v1 > qwen3-8b-v1.yaml",
		Args:    cli.Args("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			return client.Pin(cmd.Context(), args[0], cmd.OutOrStdout())
		},
	}
	kube.register(cmd)
	return cmd
}
