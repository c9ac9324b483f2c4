package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

const keepHelp = `Keep a model that Pods name in the annotation shoal.dev/use for good. Shoal then never frees its image and its claim, and
it counts against no limit of its namespace. Nodes still remove their copies when they need room.

MODEL is written as in the annotation, or is the name of a ModelDistribution. Without a revision and options, it stands for
all revisions that Pods have named.

The command brings back a model that is idle or waits for the limits, and waits until it is Ready. You need the rights to
get, list, watch and patch ModelDistributions.

A checkpoint of shoal distribute --keep gets the deletionPolicy Retain. That flag then neither counts nor deletes it.`

func keepCommand() *cobra.Command {
	var kube kubeFlags
	var undo bool
	cmd := &cobra.Command{
		Use:     "keep MODEL",
		Short:   "Keep a model that Pods name, or a checkpoint, for good",
		Long:    keepHelp,
		Example: "  shoal keep hf://Qwen/Qwen3-8B -n team-a",
		Args:    cli.AtLeast("MODEL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			model := strings.Join(args, " ")
			if undo {
				return client.UndoKeep(cmd.Context(), model, cmd.OutOrStdout())
			}
			return client.KeepForGood(cmd.Context(), model, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	kube.register(cmd)
	cmd.Flags().BoolVar(&undo, "undo", false, "let Shoal limit and free the model again")
	return cmd
}
