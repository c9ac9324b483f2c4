package main

import (
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/components"
	"github.com/shoal-project/shoal/cmd/shoal/internal/forwarder"
	"github.com/shoal-project/shoal/cmd/shoal/internal/podendpoint"
)

// linuxCommands returns the commands that need Linux, because they use its page cache, cgroups or mounts.
func linuxCommands() []*cobra.Command {
	return []*cobra.Command{
		components.MirrorCommand(), components.TrackerCommand(), components.PeerCommand(), components.ControllerCommand(), components.RegistryCommand(),
		memoryCommand(), demoCommand(),
		components.PackJobCommand(), components.PlaceholderCommand(), podendpoint.Command(), forwarder.Command(),
	}
}
