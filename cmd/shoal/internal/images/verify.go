package images

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/internal/text/words"
)

const verifyHelp = `Check that a model is signed by a key, or as the chart's policy demands. The command needs neither
Kubernetes nor Sigstore's services. It fails without such a signature, even if the rule has the mode warn.

IMAGE is in a registry, or in an OCI layout: oci:FOLDER[:TAG] or oci-archive:FILE[:TAG]. A cosign signature covers the
image's digest, so the weights are not read. If only OpenSSF's model.sig satisfies the rule, the command reads and
hashes all files, and stores none.

FOLDER must have a model.sig that lists all of its files, except .gitattributes, .gitignore, and those that
"shoal push" always leaves out, such as .git and .cache. Links are refused.`

// verified is the result of shoal verify.
type verified struct {
	Reference string        `json:"reference"`
	Digest    digest.Digest `json:"digest,omitempty"`
	Signer    string        `json:"signer"`
	Format    string        `json:"format"`
}

func verifyCommand(cluster ClusterFlags) *cobra.Command {
	var (
		from   registryFlags
		policy policyFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "verify IMAGE|FOLDER",
		Short: "Check the signature of a model",
		Long:  verifyHelp,
		Example: `  shoal verify registry.example.com/models/qwen3-8b:v2 --key cosign.pub
  shoal verify oci-archive:qwen3-8b.tar --signature-policy values.yaml --namespace prod
  shoal verify ./qwen3-8b --key publisher.pub`,
		Args: cli.Args("IMAGE|FOLDER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			rule, err := policy.loadRule(cmd)
			var result verified
			switch {
			case err != nil:
			case rule == nil:
				err = errors.New("say who must have signed: add --key cosign.pub, or --signature-policy values.yaml")
			case namesImage(args[0]):
				result, err = verifyImage(cmd, rule, from, args[0])
			default:
				result, err = verifyFolder(cmd.Context(), rule, args[0])
			}
			if err != nil {
				return err
			}
			text := fmt.Sprintf("%s: signed by %s (%s)", result.Reference, result.Signer, result.Format)
			return printResult(cmd.OutOrStdout(), asJSON, result, text)
		},
	}
	from.register(cmd, "", "the registry")
	from.logIn = cluster(cmd)
	policy.register(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

func isLayout(reference string) bool {
	layout, err := ocilayout.Parse(reference)
	return layout != nil || err != nil
}

// namesImage looks only at the text. Otherwise a signed folder with an image's name would be checked in its place.
func namesImage(arg string) bool {
	ref, err := userinput.ParseReference(arg)
	return isLayout(arg) || strings.Contains(arg, "://") ||
		err == nil && ref.Reference != "" && !strings.HasPrefix(arg, ".")
}

func verifyImage(cmd *cobra.Command, rule *signature.Rule, from registryFlags, reference string) (verified, error) {
	ctx := cmd.Context()
	repo, end, err := from.openSource(ctx, reference, nil)
	if err != nil {
		return verified{}, err
	}
	defer end()
	root, err := repo.Resolve(ctx, repo.Reference.Reference)
	if err != nil {
		return verified{}, err
	}
	signed, err := findSignature(ctx, rule, repo, root.Digest)
	result := verified{
		Reference: repo.Name() + "@" + root.Digest.String(), Digest: root.Digest,
		Signer: signed.Signer, Format: "cosign",
	}
	if signed.Files != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "reading %s to compare the files with model.sig\n",
			words.Bytes(signed.image.Size()))
		result.Format, err = "model.sig", signed.Files.CheckImage(ctx, repo, signed.image)
	}
	return result, explainRefusal(err, rule, result.Reference)
}

func verifyFolder(ctx context.Context, rule *signature.Rule, dir string) (verified, error) {
	if info, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) || err == nil && !info.IsDir() {
		return verified{}, fmt.Errorf(
			"%s is no folder: write an image as HOST/NAME:TAG, oci:FOLDER or oci-archive:FILE", dir)
	}
	var verdict signature.Verdict
	evidence, err := signature.GatherFolder(dir)
	if err == nil {
		verdict, err = rule.Check("", evidence)
	}
	if err == nil {
		err = verdict.Files.CheckSource(ctx, dir)
	}
	if err != nil {
		return verified{}, fmt.Errorf("%s: %w", dir, err)
	}
	return verified{Reference: dir, Signer: verdict.Signer, Format: "model.sig"}, nil
}
