//go:build !linux

package main

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
)

// linuxCommands returns commands that only say that they need Linux.
func linuxCommands() []*cobra.Command {
	var all []*cobra.Command
	for _, c := range [][2]string{
		{"mirror", "Run a registry mirror for the nodes of a region"}, {"tracker", "Run the tracker of a region"},
		{"peer", "Run the peer of a node"}, {"controller", "Run the controller"}, {"registry", "Run the built-in registry of a hub"},
		{"memory", "Show how much of a model is in memory, or load it"}, {"demo", "Deliver a model to nodes on this machine"},
	} {
		all = append(all, &cobra.Command{
			Use: c[0], Short: c[1] + " (Linux only)", DisableFlagParsing: true,
			RunE: func(*cobra.Command, []string) error {
				return fmt.Errorf("shoal %s needs Linux, and this is %s: run it in a container or a virtual machine", c[0], runtime.GOOS)
			},
		})
	}
	return all
}
