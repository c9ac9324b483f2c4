//go:build linux

package main

import (
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/demo"
)

func demoCommand() *cobra.Command {
	var (
		cfg       demo.Config
		modelSize cli.Size = 512 << 20
		uplink    cli.Size = 200 << 20
	)
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Deliver a model to several nodes on this machine, to see how Shoal works",
		Long: `Deliver a model to several nodes on this machine. It needs no root, no cluster and no network.

The demo generates a model, or copies the one of --model, and pushes it to its own registry, whose uplink is limited. Then
it starts a tracker, a mirror and the nodes as separate processes that use mutual TLS. Each byte leaves the registry
once; the nodes fetch different pieces and exchange them. After that, one file of the model changes, and only this file is
transferred for the second version. With --model, a file below 16 MiB is transferred with the other small files of its folder.`,
		Example: "  shoal demo\n  shoal demo --open --uplink 20MiB\n  shoal demo --nodes 8 --size 2GiB --uplink 100MiB\n  shoal demo --model ./qwen3-8b --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Size, cfg.Uplink = int64(modelSize), int64(uplink)
			cfg.Out, cfg.Err = cmd.OutOrStdout(), cmd.ErrOrStderr()
			return demo.Run(cmd.Context(), cfg)
		},
	}
	fl := cmd.Flags()
	fl.IntVar(&cfg.Nodes, "nodes", 4, "number of nodes")
	fl.Var(&modelSize, "size", "size of the generated model")
	fl.Var(&uplink, "uplink", "bytes per second that leave the registry (0: no limit)")
	fl.StringVar(&cfg.Model, "model", "", "folder of a model to deliver instead of a generated one")
	fl.StringVar(&cfg.Dir, "dir", "", "folder to work in, which is kept (default: a temporary folder)")
	fl.BoolVar(&cfg.Open, "open", false, "show the page of shoal dashboard in a browser while the pieces spread, and keep it until ^C")
	fl.BoolVar(&cfg.JSON, "json", false, "print one JSON object on the last line of stdout")
	fl.BoolVar(&cfg.Plaintext, "plaintext", false, "use no TLS between the processes")
	return cmd
}
