package main

import (
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/controllercmd"
	"github.com/shoal-project/shoal/cmd/shoal/internal/forwarder"
	"github.com/shoal-project/shoal/cmd/shoal/internal/hubendpoint"
	"github.com/shoal-project/shoal/cmd/shoal/internal/mirrorcmd"
	"github.com/shoal-project/shoal/cmd/shoal/internal/peercmd"
	"github.com/shoal-project/shoal/cmd/shoal/internal/registrycmd"
	"github.com/shoal-project/shoal/cmd/shoal/internal/trackercmd"
)

// linuxCommands returns the commands that need Linux, because they use its page cache, cgroups or mounts.
func linuxCommands() []*cobra.Command {
	return []*cobra.Command{
		mirrorcmd.Command(), trackercmd.Command(), peercmd.Command(), controllercmd.Command(), registrycmd.Command(),
		memoryCommand(), demoCommand(), warmCommand(), residencyCommand(),
		controllercmd.PackJobCommand(), controllercmd.PlaceholderCommand(), hubendpoint.Command(), forwarder.Command(),
	}
}
