// Command image builds Shoal's container image and pushes it to a registry. It needs no container engine. The Makefile calls it for
// "make image" and "make image-push", in the root folder of the module.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content/oci"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// name returns the name of the image in an archive. push can give it another name in the registry.
func name() string { return "ghcr.io/shoal-project/shoal:" + charts.Version() }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := root().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func root() *cobra.Command {
	cmd := &cobra.Command{Use: "image", Short: "Build and push Shoal's container image", SilenceErrors: true, SilenceUsage: true}
	var platforms []string
	build := &cobra.Command{
		Use:   "build ARCHIVE",
		Short: "Write the image to a tar archive (an OCI image layout)",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return build(cmd.Context(), cmd.OutOrStdout(), args[0], platforms)
		},
	}
	build.Flags().StringSliceVar(&platforms, "platforms", []string{"linux/amd64", "linux/arm64"}, "platforms of the image")
	var plainHTTP bool
	push := &cobra.Command{
		Use:   "push ARCHIVE REFERENCE",
		Short: "Push the image to a registry, with the credentials of \"docker login\"",
		Args:  cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			digest, err := push(cmd.Context(), args[0], args[1], plainHTTP)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s@%s\n", args[1], digest)
			return err
		},
	}
	push.Flags().BoolVar(&plainHTTP, "plain-http", false, "use HTTP instead of HTTPS (a registry on this machine needs no flag)")
	cmd.AddCommand(build, push)
	return cmd
}

// push copies the image in an archive to a registry, and returns its digest.
func push(ctx context.Context, archive, reference string, plainHTTP bool) (digest string, err error) {
	from, err := oci.NewFromTar(ctx, archive)
	if err != nil {
		return "", fmt.Errorf("%s: %w (make image writes it)", archive, err)
	}
	to, err := registry.Open(reference, registry.Config{
		PlainHTTP: plainHTTP || registry.SpeaksPlainHTTP(ctx, reference),
		Help:      registry.Help{PlainHTTP: "--plain-http"},
	})
	if err != nil {
		return "", err
	}
	defer to.Close()
	tag := to.Reference.Reference
	if tag == "" || strings.Contains(tag, ":") {
		return "", fmt.Errorf("%q has no tag: add one, as in %s", reference, name())
	}
	root, err := oras.Copy(ctx, from, name(), to, tag, oras.DefaultCopyOptions)
	return root.Digest.String(), err
}
