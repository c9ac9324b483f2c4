package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/client"
)

type desiredFlags struct {
	tracker   string
	certs     string
	plaintext bool
	json      bool
}

func desiredCommand() *cobra.Command {
	var f desiredFlags
	cmd := &cobra.Command{
		Use:   "desired [FILE]",
		Short: "Show or change which models the nodes of a region should have, and show the progress",
		Long: `Show which models the nodes of a region should have, and the progress and the problems of each node.

With FILE (- reads stdin), first replace the desired set. This needs a certificate of the role controller. The tracker keeps
the set in memory, so run the command again after a restart of the tracker. Until then, the nodes keep the models that they
have. The YAML documents of FILE form one set. FILE can have up to 16 MiB.

Tags are looked up once, when the set is sent, so all nodes get the same version. After a push to the same tag, send the set
again. The command asks the registry with the credentials of "docker login". If it cannot, a mirror with --tracker does.

  models:
  - name: qwen3-8b
    reference: registry.example.com/models/qwen3-8b:v2
    nodes: [node-1, node-2]            # or allNodes: true
    priority: 10                       # models with a higher priority are transferred first
    tier: Memory                       # also keep it in the page cache; default: Disk
  registries: [registry.example.com]   # that mirrors can read in addition to their --upstream`,
		Example: "  shoal desired models.yaml --tracker https://tracker:7070 --certs certs/controller",
		Args:    cli.Between(0, "FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			track, err := f.connect()
			if err != nil {
				return err
			}
			defer track.Close()
			if len(args) == 1 {
				set, err := readDesired(args[0], cmd.InOrStdin())
				if err != nil {
					return err
				}
				lookUpTags(cmd.Context(), set.Models, cmd.ErrOrStderr())
				if err := track.SetDesired(cmd.Context(), set); err != nil {
					return err
				}
				warnWithoutNodes(cmd.ErrOrStderr(), set)
			}
			return f.show(cmd.Context(), track, cmd.OutOrStdout())
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.tracker, "tracker", "https://127.0.0.1:7070", "address of the tracker")
	fl.StringVar(&f.certs, "certs", "", "folder with ca.crt, tls.crt and tls.key (shoal certs issue)")
	fl.BoolVar(&f.plaintext, "plaintext", false, "use no TLS, for a tracker with --plaintext")
	fl.BoolVar(&f.json, "json", false, "print one JSON object")
	cmd.MarkFlagsMutuallyExclusive("certs", "plaintext")
	cmd.MarkFlagsOneRequired("certs", "plaintext")
	return cmd
}

func (f *desiredFlags) connect() (*client.Client, error) {
	var config *tls.Config
	if !f.plaintext {
		bundle, err := certs.Load(f.certs)
		if err != nil {
			return nil, err
		}
		config = bundle.Client(certs.Tracker)
	}
	return client.New(client.Config{URL: f.tracker, TLS: config})
}

// show prints the desired set and the reports of the nodes.
func (f *desiredFlags) show(ctx context.Context, track *client.Client, w io.Writer) error {
	set, err := track.Desired(ctx, "", "", 0)
	known := !errors.Is(err, client.ErrNoDesired)
	if err != nil && known {
		return err
	}
	for i := range set.Models {
		set.Models[i].Login, set.Models[i].ImageLogins = nil, nil // a tracker without certificates sends the credentials to every client
	}
	nodes, err := track.Progress(ctx)
	if err != nil {
		return err
	}
	if f.json {
		return json.NewEncoder(w).Encode(map[string]any{"models": set.Models, "nodes": nodes})
	}
	if !known {
		fmt.Fprint(w, "The tracker was restarted and does not know the desired set yet. The nodes keep the models that they have.\n"+
			"The controller of the cluster writes the set again. Without a controller, run: shoal desired FILE\n\n")
	}
	region := nodeview.Fleet{Clusters: []nodeview.Cluster{nodeview.FromTracker(track).Get(ctx)}} // after an error, it has no models
	_, err = io.WriteString(w, desiredTables(set.Models, nodes, region))
	return err
}
