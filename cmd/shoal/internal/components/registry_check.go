//go:build linux

package components

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/text/words"
)

// runningRegistry says how a command reaches the built-in registry. The defaults fit its own Pod.
type runningRegistry struct{ address, certs string }

func (r *runningRegistry) register(cmd *cobra.Command) {
	local := fmt.Sprintf("https://127.0.0.1:%d", builtin.Port)
	cmd.Flags().StringVar(&r.address, "registry", local, "address of the registry")
	cmd.Flags().StringVar(&r.certs, "certs", "/var/run/certs", "folder with the certificate of the registry or the controller")
}

func (r *runningRegistry) connect() (*builtin.Client, error) {
	address, err := builtin.ParseAddress(r.address)
	if err != nil {
		return nil, fmt.Errorf("--registry: %w", err)
	}
	bundle, err := certs.Load(r.certs)
	if err != nil {
		return nil, fmt.Errorf("%w: set --certs, or use the registry's Pod: %s", err, builtin.CheckCommand)
	}
	return &builtin.Client{Dial: builtin.DialTo(address), TLS: bundle.Client(certs.Registry)}, nil
}

func registryCheckCommand() *cobra.Command {
	var registry runningRegistry
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Find damaged images and unused data in the built-in registry",
		Long: `Check that the built-in registry has each blob of each image, with the right size. The command exits with 1 if an image
is damaged. It reads no weights, and deletes nothing.

It also lists the data that a registry in a bucket keeps because no record proves it unused. shoal registry free deletes that.`,
		Example: "  " + builtin.CheckCommand,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := registry.connect()
			if err != nil {
				return err
			}
			report, err := client.Check(cmd.Context())
			if err != nil {
				return err
			}
			if asJSON {
				err = json.NewEncoder(cmd.OutOrStdout()).Encode(report)
			} else {
				_, err = io.WriteString(cmd.OutOrStdout(), imagesText(report)+keptText(report))
			}
			return cmp.Or(err, damageOf(report))
		},
	}
	registry.register(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

func imagesText(report builtin.Report) string {
	if len(report.Images) == 0 {
		return "The registry finds no image.\n"
	}
	rows := [][]string{{"IMAGE", "STATE"}}
	for _, image := range report.Images {
		state := "complete"
		if image.Damage != "" {
			state = "damaged: " + image.Damage
		}
		rows = append(rows, []string{image.Name, state})
	}
	return words.Table(rows)
}

func keptText(report builtin.Report) (text string) {
	if len(report.Kept) > 0 {
		rows := [][]string{{"KEPT IN", "SIZE"}}
		for _, part := range report.Kept {
			rows = append(rows, []string{cmp.Or(part.Repository, "no known repository"), words.Bytes(part.Bytes)})
		}
		text = "\n" + words.Table(rows)
	}
	switch {
	case len(report.Unlisted) > 0:
		text += "\nThe store's lists lack " + words.Names(report.Unlisted) + ", so they may hide other images.\n" +
			"Kept data cannot be freed now. If that lasts, repair or upgrade the store.\n"
	case report.Code != "":
		text += "\nNo image above needs the kept data. An image that the store does not list could need it.\n" +
			"If all your images are above, free it with: shoal registry free " + report.Code + "\n"
	}
	return text
}

// damageOf returns an error if an image is damaged.
func damageOf(report builtin.Report) error {
	damaged := 0
	for _, image := range report.Images {
		if image.Damage != "" {
			damaged++
		}
	}
	if damaged == 0 {
		return nil
	}
	return fmt.Errorf("%s damaged: see https://github.com/shoal-project/shoal/blob/main/docs/built-in-registry.md#repair-a-damaged-model",
		words.Count(damaged, "image is", "images are"))
}

func registryFreeCommand() *cobra.Command {
	var registry runningRegistry
	cmd := &cobra.Command{
		Use:   "free CODE",
		Short: "Delete the kept data that shoal registry check has listed",
		Long: `Delete the kept data that shoal registry check has listed. That command prints CODE. If the kept data has changed since
then, nothing is deleted.

This cannot be undone. It can destroy an image that the check has not listed. Uploads wait until it has ended.`,
		Example: "  kubectl exec -n shoal-system " + builtin.Pod + " -- /shoal registry free 3f2a9c01b7e4",
		Args:    cli.Args("CODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := registry.connect()
			if err != nil {
				return err
			}
			freed, err := client.Free(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			var size int64
			for _, part := range freed {
				size += part.Bytes
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), "freed", words.Bytes(size))
			return err
		},
	}
	registry.register(cmd)
	return cmd
}
