package images

import "github.com/spf13/cobra"

// registerPrevious adds the flag with which release 0.0.1 named the versions whose layers to reuse.
func registerPrevious(push *cobra.Command, tags *[]string) {
	push.Flags().StringSliceVar(tags, "previous", nil, "")
	// MarkDeprecated fails only for a flag that does not exist.
	_ = push.Flags().MarkDeprecated("previous", "the layers of the newest tags are reused without it")
}
