package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

const refreshHelp = `Move a model that Pods name in the annotation shoal.dev/use to the new commit of its branch. A folder in a bucket and
the tag of an image work, too. Running Pods keep their files, and new ones get the new commit.

SOURCE is written as in the annotation. It stands for all models of the namespace with that name and revision, whatever
files they choose. NAME is one of their ModelDistributions.

The command waits until new Pods get the new commit. Until then, and if it fails, they get the old one. The refresh
continues after ^C. You need the rights to list, watch and patch ModelDistributions.

It also applies newer packing rules, which may choose other files of the same commit.

It then names the Pods that still have an old commit. --undo goes back to the commit before the last move.`

func refreshCommand() *cobra.Command {
	var kube kubeFlags
	var undo bool
	cmd := &cobra.Command{
		Use:     "refresh SOURCE | NAME",
		Short:   "Move a model that Pods name to the new commit of its branch",
		Long:    refreshHelp,
		Example: "  shoal refresh hf://Qwen/Qwen3-8B -n team-a",
		Args:    cli.AtLeast("SOURCE or NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			move := client.Refresh
			if undo {
				move = client.UndoRefresh
			}
			return move(cmd.Context(), strings.Join(args, " "), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	kube.register(cmd)
	cmd.Flags().BoolVar(&undo, "undo", false, "go back to the previous commit")
	return cmd
}
