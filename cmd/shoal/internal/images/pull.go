package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/words"
)

func pullCommand(cluster ClusterFlags) *cobra.Command {
	var (
		from     registryFlags
		policy   policyFlags
		parallel int
		asJSON   bool
	)
	cmd := &cobra.Command{
		Use:   "pull REF DIR",
		Short: "Download the files of a model image into a folder",
		Long: `Download the files of the model image REF into DIR, which must be empty or not exist. Other images work, too. The command
verifies every byte, and DIR appears only when it is complete. The files are read-only.

If the command was stopped, run it again to continue. Until then, the finished part is in a folder whose name ends in .partial.
If DIR already has the model, the command verifies the files and downloads nothing.

An image in a cluster's built-in registry, such as an upload, is registry.shoal.internal/NAMESPACE/MODEL:VERSION. It takes
the same way as an upload, and needs the same rights.

With --key or --signature-policy, the command checks the signature before it downloads, as "shoal verify" does. Files
that model.sig covers are hashed before they appear. A rule with the mode warn only prints a warning.`,
		Example: `  shoal pull registry.example.com/models/qwen3-8b:v2 ./qwen3-8b
  shoal pull registry.shoal.internal/team-a/my-model:v1 ./my-model`,
		Args: cli.Args("REF", "DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			rule, err := policy.loadRule(cmd)
			if err != nil {
				return err
			}
			t, end := startDisplay(cmd, "pulling")
			defer end()
			repo, closeImage, err := from.openImage(cmd.Context(), args[0], t)
			if err != nil {
				return err
			}
			defer closeImage()
			res, signer, err := pullByRule(cmd.Context(), rule, repo, args[1],
				publish.PullConfig{Parallel: parallel, Progress: t.progress, Log: t.log})
			end()
			if err != nil {
				return err
			}
			out := map[string]any{"digest": res.Digest, "files": res.Files, "bytes": res.Size, "bytes_received": res.BytesReceived}
			text := fmt.Sprintf("%s: %d files, %s, verified", args[1], res.Files, words.Bytes(res.Size))
			if signer != "" {
				out["signer"] = signer
				text += ", signed by " + signer
			} else if rule != nil {
				text += ", but without a trusted signature"
			}
			if res.Ordinary != nil {
				out["ordinary"] = res.Ordinary.Error()
				text += fmt.Sprintf("\nIt was pulled as an ordinary image, because %v.%s", res.Ordinary, repairAdvice(args[0], res.Ordinary))
			}
			return printResult(cmd.OutOrStdout(), asJSON, out, text)
		},
	}
	from.register(cmd, "", "the registry")
	from.logIn = cluster(cmd)
	policy.register(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object on the last line of stdout")
	cmd.Flags().IntVar(&parallel, "parallel", 0, "number of layers that are pulled in parallel (0: a good default)")
	return cmd
}

// pullByRule pulls the image if the rule, which may be nil, allows it. signer is "" unless the rule is satisfied.
func pullByRule(
	ctx context.Context, rule *signature.Rule, repo *registry.Repository, dir string, cfg publish.PullConfig,
) (res *publish.PullResult, signer string, err error) {
	if rule == nil {
		res, err = publish.Pull(ctx, repo, repo.Reference.Reference, dir, cfg)
		return res, "", err
	}
	root, err := repo.Resolve(ctx, repo.Reference.Reference)
	if err != nil {
		return nil, "", err
	}
	pinned := root.Digest.String() // the tag may move after the check
	signed, err := findSignature(ctx, rule, repo, root.Digest)
	applyMode := func(err error) error {
		err = explainRefusal(err, rule, repo.Name()+"@"+pinned)
		if rule.Enforced() || !isRefusal(err) {
			return err
		}
		signed.Signer = ""
		cfg.Log.Warn("the rule has the mode warn, so the model is pulled without a trusted signature", "error", err)
		return nil
	}
	if err := applyMode(err); err != nil {
		return nil, "", err
	}
	if signed.Files != nil {
		cfg.CheckFiles = func(ctx context.Context, dir string, skip []string) error {
			cfg.Log.Info("comparing the files with model.sig")
			return applyMode(signed.Files.CheckFolder(ctx, dir, skip...))
		}
	}
	res, err = publish.Pull(ctx, repo, pinned, dir, cfg)
	return res, signed.Signer, err
}

// repairAdvice returns the command that repairs a model image whose metadata was lost, or "" for other images.
func repairAdvice(reference string, cause error) string {
	if ordinary, ok := errors.AsType[*model.OrdinaryError](cause); !ok || !ordinary.MetadataLost {
		return ""
	}
	return fmt.Sprintf("\nTo repair it: shoal copy %s %s", reference, reference)
}
