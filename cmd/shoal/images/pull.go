package images

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/terminal/table"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/publish"
)

func pullCommand() *cobra.Command {
	var (
		from     registryFlags
		parallel int
		asJSON   bool
	)
	cmd := &cobra.Command{
		Use:   "pull REF DIR",
		Short: "Download the files of a model image into a folder",
		Long: `Download the files of the model image REF into DIR, which must be empty or not exist. Other images work, too. The command
verifies every byte, and DIR appears only when it is complete. The files are read-only.

If the command was stopped, run it again to continue. Until then, the finished part is in a folder whose name ends in .partial.
If DIR already has the model, the command verifies the files and downloads nothing.`,
		Example: "  shoal pull registry.example.com/models/qwen3-8b:v2 ./qwen3-8b",
		Args:    wantArgs("REF", "DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			t, end := startDisplay(cmd, "pulling")
			defer end()
			repo, err := from.openImage(cmd.Context(), args[0], t)
			if err != nil {
				return err
			}
			defer repo.Close()
			res, err := publish.Pull(cmd.Context(), repo, repo.Reference.Reference, args[1],
				publish.PullConfig{Parallel: parallel, Progress: t.progress, Log: t.log})
			end()
			if err != nil {
				return err
			}
			out := map[string]any{"digest": res.Digest, "files": res.Files, "bytes": res.Size, "bytes_received": res.BytesReceived}
			text := fmt.Sprintf("%s: %d files, %s, verified", args[1], res.Files, table.Bytes(res.Size))
			if res.Ordinary != nil {
				out["ordinary"] = res.Ordinary.Error()
				text += fmt.Sprintf("\nIt was pulled as an ordinary image, because %v.%s", res.Ordinary, repairAdvice(args[0], res.Ordinary))
			}
			return printResult(cmd.OutOrStdout(), asJSON, out, text)
		},
	}
	from.register(cmd, "", "the registry")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object on the last line of stdout")
	cmd.Flags().IntVar(&parallel, "parallel", 0, "number of layers that are pulled in parallel (0: a good default)")
	return cmd
}

// repairAdvice returns the command that repairs a model image whose metadata was lost, or "" for other images.
func repairAdvice(reference string, cause error) string {
	if ordinary, ok := errors.AsType[*model.OrdinaryError](cause); !ok || !ordinary.MetadataLost {
		return ""
	}
	return fmt.Sprintf("\nTo repair it: shoal copy %s %s", reference, reference)
}
