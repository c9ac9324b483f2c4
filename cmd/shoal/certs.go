package main

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/certs"
)

func certsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "certs",
		Short: "Create the certificates with which Shoal's components identify each other",
		Long: `Create the certificates with which Shoal's components identify each other. You need this only without Kubernetes: in a
cluster, the controller issues the certificates.`,
		Example: `  shoal certs init ca
  shoal certs issue ca certs/tracker tracker
  shoal certs issue ca certs/node-1 node/node-1`,
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "init CA-DIR",
		Short: "Create a certificate authority",
		Args:  cli.Args("CA-DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := certs.CreateCA(args[0]); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "The certificate authority is in %s. Keep ca.key secret: whoever has it can join the region.\n", args[0])
			return err
		},
	}, &cobra.Command{
		Use:     "issue CA-DIR DIR ROLE",
		Short:   "Issue a certificate for a role: node/NAME, mirror, tracker, controller, registry or client",
		Example: "  shoal certs issue ca certs/node-1 node/node-1",
		Args:    cli.Args("CA-DIR", "DIR", "ROLE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := certs.ParseIdentity(args[2])
			if err != nil {
				return err
			}
			if err := certs.Issue(args[0], args[1], id); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "The certificate for %s is in %s.\n", id, args[1])
			return err
		},
	}, &cobra.Command{
		Use:   "gossip-key",
		Short: "Print a new key for the gossip between nodes",
		Long: `Print a new key for the gossip between nodes. A key file (shoal peer --gossip-keys) has one key per line. The first key
encrypts messages, and all keys can decrypt them. Nodes read the file again when it changes.

To replace a key without an interruption, change the file on all nodes in three steps: add the new key at the end, move it
to the beginning, and remove the old key.`,
		Example: "  shoal certs gossip-key >> gossip.keys",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			key := make([]byte, 32)
			if _, err := rand.Read(key); err != nil {
				return err
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), base64.StdEncoding.EncodeToString(key))
			return err
		},
	})
	return cmd
}
