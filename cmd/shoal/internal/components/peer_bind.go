//go:build linux

package components

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/peer/csi"
)

func peerBindCommand() *cobra.Command {
	var remove bool
	cmd := &cobra.Command{
		Use:   "bind FOLDER",
		Short: "Show a mounted model to Fluid",
		Long: `Bind-mount FOLDER at the path in the variable MOUNT_POINT, until SIGTERM. Fluid runs this command in the Pod of a ThinRuntime,
and sets the variable. The mount is read-only if that of FOLDER is.`,
		Example: "  MOUNT_POINT=/runtime-mnt/thin/default/qwen3/thin-fuse shoal peer bind /model",
		Args:    cli.Args("FOLDER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			target := os.Getenv("MOUNT_POINT")
			switch {
			case target == "":
				return errors.New("the variable MOUNT_POINT is not set: this command is for the Pod of a ThinRuntime")
			case remove:
				return csi.Unbind(target)
			}
			return csi.BindUntil(cmd.Context(), args[0], target)
		},
	}
	cmd.Flags().BoolVar(&remove, "remove", false, "only remove the mount")
	return cmd
}
