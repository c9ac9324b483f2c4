//go:build linux

package components

import "github.com/spf13/cobra"

// PlaceholderCommand is the program of the Pods that ask an autoscaler for a node, or keep one. Shoal's image has no shell.
func PlaceholderCommand() *cobra.Command {
	return &cobra.Command{
		Use: "placeholder", Short: "Do nothing until SIGTERM", Hidden: true, Args: cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) { <-cmd.Context().Done() },
	}
}
