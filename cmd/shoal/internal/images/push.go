// Package images has the commands of shoal for images: push, pull, copy and inspect. Package internal/model/publish does their work.
package images

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/text/words"
)

const pushHelp = `Pack the files of SOURCE as an OCI image, and push it to REF (registry/repository:tag).

` + sourceHelp + `

The command streams the files, and stores only a small state. It does not send layers that the repository already has, for
example from an earlier version. If it was stopped, run the same command again to continue. It also writes a second tag,
REF-modelpack, for tools that read the CNCF ModelPack format.

Credentials are those of "docker login". Without one for Amazon ECR, the profiles and roles of AWS are used.`

const rulesWarning = "the packing rules 3 %s, so the digest differs from that of a push by rules 2. " +
	"To repeat such a push, add --packing-rules 2. To end this warning, add --packing-rules 3"

// Commands returns the commands.
func Commands(cluster ClusterFlags) []*cobra.Command {
	return []*cobra.Command{pushCommand(), pullCommand(cluster), copyCommand(cluster), inspectCommand(cluster), verifyCommand(cluster)}
}

func pushCommand() *cobra.Command {
	var (
		to         registryFlags
		from       sourceFlags
		state      string
		parallel   int
		sending    publish.UploadConfig
		incomplete bool
		asJSON     bool
	)
	cmd := &cobra.Command{
		Use:   "push SOURCE REF",
		Short: "Pack the files of a model as an OCI image, and push it",
		Long:  pushHelp,
		Example: `  shoal push ./qwen3-8b registry.example.com/models/qwen3-8b:v2
  shoal push ~/.cache/huggingface/hub/models--Qwen--Qwen3-8B registry.example.com/models/qwen3-8b:v2
  shoal push modelscope://Qwen/Qwen3-8B registry.example.com/models/qwen3-8b:v2
  shoal push hf://Qwen/Qwen3-8B@main registry.example.com/models/qwen3-8b:v2 --exclude "*.md"
  shoal push oss://models/qwen3-8b/v2 registry.example.com/models/qwen3-8b:v2 --oss-region cn-hangzhou
  AWS_ENDPOINT_URL=http://minio:9000 shoal push s3://models/qwen3-8b/v2 registry.example.com/models/qwen3-8b:v2`,
		Args: cli.Args("SOURCE", "REF"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if info, err := os.Stat(args[1]); err == nil && info.IsDir() {
				return fmt.Errorf("%s is a folder, but the second argument is the image: %s", args[1], cmd.UseLine())
			}
			if err := from.files.Rules.Check(); err != nil {
				return fmt.Errorf("--packing-rules: %w", err)
			}
			cli.LimitGarbage()
			t, end := startDisplay(cmd, "pushing")
			defer end()
			repo, closeImage, err := to.openImage(cmd.Context(), args[1], t)
			if err != nil {
				return err
			}
			defer closeImage()
			src, err := from.open(cmd.Context(), args[0], state, t)
			if err != nil {
				return err
			}
			defer src.close()
			if src.image != nil {
				return copyImage(cmd, publish.CopyConfig{
					From: src.image, To: repo, Tag: src.image.Reference.Reference, ToTag: repo.Reference.Reference,
					StateDir: state, Parallel: parallel, Uploads: publish.NewUploads(sending),
					AllowLostSignatures: from.allowLostSignatures, Progress: t.progress, Log: t.log,
				}, end, asJSON)
			}
			files, err := src.files.List(cmd.Context())
			if err != nil {
				return fmt.Errorf("list the source: %w", err)
			}
			if change := publish.ChangedByRules(src.files); change != "" && from.files.Rules == 0 {
				t.log.Warn(fmt.Sprintf(rulesWarning, change))
			}
			res, err := publish.Pack(cmd.Context(), publish.PackConfig{
				Source: src.files, Files: files, Rules: from.files.Rules,
				Target: repo, Tag: repo.Reference.Reference, AllowIncomplete: incomplete,
				StateDir: filepath.Join(state, "pack"), Parallel: parallel, Uploads: publish.NewUploads(sending),
				Progress: t.progress, Log: t.log,
			})
			end()
			if err != nil {
				return withFlagAdvice(err, "push")
			}
			return printPushed(cmd, args[1], res, publish.DescribeVerification(src.files, files), asJSON)
		},
	}
	to.register(cmd, "", "the registry")
	from.register(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object on the last line of stdout")
	cmd.Flags().StringVar(&state, "state", defaultState(), "folder for the state of unfinished pushes, and for checksums")
	cmd.Flags().BoolVar(&incomplete, "allow-incomplete", false, "push a model even if parts of it seem to be missing")
	cmd.Flags().IntVar(&parallel, "parallel", 0, "number of layers that are packed in parallel (0: four, and up to --max-uploads if that is faster)")
	cmd.Flags().IntVar((*int)(&from.files.Rules), "packing-rules", 0,
		"version of the rules that choose files and layers, to repeat the digest of an existing image (0: the newest)")
	cli.RegisterUploadFlags(cmd.Flags(), &sending)
	return cmd
}

// withFlagAdvice adds to a refusal which flags end it.
func withFlagAdvice(err error, verb string) error {
	if _, ok := errors.AsType[*publish.IncompleteError](err); ok {
		return fmt.Errorf("%w\nto %s it nevertheless, add --allow-incomplete", err, verb)
	}
	if errors.Is(err, publish.ErrLostSignatures) {
		return fmt.Errorf("%w\nto %s it nevertheless, add --allow-lost-signatures", err, verb)
	}
	if errors.Is(err, publish.ErrAmbiguous) {
		return fmt.Errorf("%w\nin a command, these options are --exclude and --include", err)
	}
	return err
}

// printPushed prints the result. verified is "" for a folder.
func printPushed(cmd *cobra.Command, reference string, res *publish.PackResult, verified string, asJSON bool) error {
	reused := ""
	if res.LayersReused > 0 {
		reused = fmt.Sprintf(" (%d reused)", res.LayersReused)
	}
	out := map[string]any{
		"digest": res.Image.Index.Digest, "layers": len(res.Image.Layers),
		"layers_reused": res.LayersReused, "bytes_read": res.BytesRead, "bytes_sent": res.BytesSent,
	}
	text := fmt.Sprintf("%s: %s%s, %s read, %s sent\n", reference, words.Count(len(res.Image.Layers), "layer", "layers"), reused,
		words.Bytes(res.BytesRead), words.Bytes(res.BytesSent))
	if verified != "" {
		out["verified"] = verified
		text += "verified: " + verified + "\n"
	}
	return printResult(cmd.OutOrStdout(), asJSON, out, text+res.Image.Index.Digest.String())
}

// defaultState returns Shoal's folder in the cache directory of the user.
func defaultState() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "shoal")
}
