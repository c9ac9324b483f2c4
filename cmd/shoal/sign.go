package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/cmd/shoal/internal/images"
)

const signHelp = `Sign the image of a ModelDistribution. The command shows the model and its digest, and runs "cosign sign"
from your PATH with the flags after --. It fails unless a new signature has arrived. The hub then copies it to the
other registries. SOURCE, such as hf://Qwen/Qwen3-8B, stands for the one ModelDistribution with that source.

For a registry of your own, you need a docker login that may push there. For the built-in registry, you need the same
rights as for an upload with shoal distribute.

By default, cosign records each signature in Sigstore's public log.`

func signCommand() *cobra.Command {
	var kube kubeFlags
	var registry images.SigningFlags
	var opts distribution.SignOptions
	cmd := &cobra.Command{
		Use:   "sign NAME | SOURCE [-- FLAGS OF COSIGN]",
		Short: "Sign a model with cosign, also in the built-in registry",
		Long:  signHelp,
		Example: `  shoal sign qwen3-8b-v1 -n prod -- --key cosign.key
  shoal sign qwen3-8b-v1 -n prod --verify -- --key cosign.pub`,
		Args: func(cmd *cobra.Command, args []string) error {
			if own := cmd.ArgsLenAtDash(); own == 1 || own < 0 && len(args) == 1 {
				return nil
			}
			if len(args) == 0 || cmd.ArgsLenAtDash() == 0 {
				return cli.Args("NAME")(cmd, nil)
			}
			return errors.New("give the name of one ModelDistribution, and the flags of cosign after --")
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := kube.distributions(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			opts.Name, opts.Flags, opts.Open = args[0], append(registry.ForCosign(), args[1:]...), registry.Open
			opts.In, opts.Out, opts.Progress = cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
			return client.Sign(cmd.Context(), opts)
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return errors.Join(err, errors.New("the flags of cosign come after --, as in: shoal sign NAME -- --key cosign.key"))
	})
	kube.register(cmd)
	registry.Register(cmd)
	cmd.Flags().BoolVar(&opts.Verify, "verify", false, `run "cosign verify" instead, which prints the valid signatures`)
	return cmd
}
