package images

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/words"
)

func copyCommand(cluster ClusterFlags) *cobra.Command {
	var (
		from, to registryFlags
		state    string
		parallel int
		sending  publish.UploadConfig
		asJSON   bool
		unsigned bool
	)
	cmd := &cobra.Command{
		Use:   "copy SRC DST",
		Short: "Copy an image between registries, folders and archives",
		Long: `Copy the image SRC (registry/repository:tag or @digest) to DST (registry/repository[:tag]). Without a tag, DST gets the tag
of SRC.

The command copies the complete image: every platform, Shoal's metadata, the ModelPack manifest, and what others have attached
to the image, such as signatures. It fails if it cannot read or write these. It also copies images that Shoal did not pack. To
pack the files of an artifact that Kubernetes cannot mount, use "shoal push oci://SRC DST" instead.

For a network that no registry reaches, SRC and DST can be an OCI layout: oci:FOLDER[:TAG] or oci-archive:FILE[:TAG]. The
digest stays the same. A folder can hold several images. If SRC has only one, it needs no tag.

It sends only what DST does not have, and nothing within one registry. It verifies every byte, and writes the tag last. If it
was stopped, run the same command again to continue.

Some tools compress the layers of a model when they copy it, or lose its metadata. Nodes download such a copy more slowly. To
repair it, copy it with this command; SRC and DST can be the same.

Credentials are those of "docker login" for each of the registries.`,
		Example: `  shoal copy registry.example.com/models/qwen3-8b:v1 registry.eu.example.com/models/qwen3-8b
  shoal copy localhost:5000/qwen3-8b:v1 registry.example.com/models/qwen3-8b:v1 --from-plain-http
  shoal copy registry.example.com/models/qwen3-8b:v1 oci-archive:qwen3-8b.tar
  shoal copy oci-archive:qwen3-8b.tar registry.internal/models/qwen3-8b`,
		Args: cli.Args("SRC", "DST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			cli.LimitGarbage()
			t, end := startDisplay(cmd, "copying")
			defer end()
			src, closeSource, err := from.openSource(cmd.Context(), args[0], t)
			if err != nil {
				return err
			}
			defer closeSource()
			cfg := publish.CopyConfig{
				From: src, Tag: src.Reference.Reference, StateDir: state, Parallel: parallel, Uploads: publish.NewUploads(sending),
				AllowLostSignatures: unsigned, Progress: t.progress, Log: t.log,
			}
			switch layout, err := ocilayout.Parse(args[1]); {
			case err != nil:
				return err
			case layout != nil:
				return copyToLayout(cmd, cfg, *layout, end, asJSON)
			}
			if cfg.To, err = to.open(cmd.Context(), args[1], t); err != nil {
				return err
			}
			defer cfg.To.Close()
			if cfg.ToTag, err = tagOfCopy(cfg.Tag, cfg.To.Name(), cfg.To.Reference.Reference); err != nil {
				return err
			}
			return copyImage(cmd, cfg, end, asJSON)
		},
	}
	from.register(cmd, "from-", "the registry of SRC")
	from.logIn = cluster(cmd)
	to.register(cmd, "to-", "the registry of DST")
	registerLostSignatures(cmd, &unsigned)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object on the last line of stdout")
	cmd.Flags().StringVar(&state, "state", defaultState(), "folder for the state of unfinished copies")
	cmd.Flags().IntVar(&parallel, "parallel", 0, "number of blobs that are copied in parallel (0: four, and up to --max-uploads if that is faster)")
	cli.RegisterUploadFlags(cmd.Flags(), &sending)
	return cmd
}

func registerLostSignatures(cmd *cobra.Command, allowed *bool) {
	cmd.Flags().BoolVar(allowed, "allow-lost-signatures", false, "copy an image even if the copy may lack its signatures or attestations")
}

// openSource is like openImage, but reference may also name an OCI layout. The caller calls end.
func (f *registryFlags) openSource(ctx context.Context, reference string, t *transferDisplay) (src *registry.Repository, end func(), err error) {
	switch layout, err := ocilayout.Parse(reference); {
	case err != nil:
		return nil, nil, err
	case layout != nil:
		return ocilayout.Open(*layout)
	}
	return f.openImage(ctx, reference, t)
}

// copyToLayout is like copyImage, for an OCI layout.
func copyToLayout(cmd *cobra.Command, cfg publish.CopyConfig, to ocilayout.Location, end func(), asJSON bool) (err error) {
	if cfg.ToTag, err = tagOfCopy(cfg.Tag, to.String(), to.Reference); err != nil {
		return err
	}
	res, err := publish.CopyToLayout(cmd.Context(), cfg, to)
	end()
	if err != nil {
		return withFlagAdvice(err, "copy")
	}
	return printCopy(cmd, to.String()+":"+cfg.ToTag, res, asJSON)
}

// copyImage copies an image, calls end, and prints the result.
func copyImage(cmd *cobra.Command, cfg publish.CopyConfig, end func(), asJSON bool) error {
	res, err := publish.Copy(cmd.Context(), cfg)
	end()
	if err != nil {
		return withFlagAdvice(err, "copy")
	}
	return printCopy(cmd, cfg.To.Name()+":"+cfg.ToTag, res, asJSON)
}

func printCopy(cmd *cobra.Command, reference string, res *publish.CopyResult, asJSON bool) error {
	out := map[string]any{
		"reference": reference, "digest": res.Root.Digest, "manifests": res.Manifests, "blobs": res.Blobs,
		"bytes": res.Bytes, "bytes_sent": res.BytesSent, "bytes_mounted": res.BytesMounted, "bytes_present": res.BytesPresent,
	}
	text := fmt.Sprintf("%s@%s: %s, %s sent, %s reused", reference, res.Root.Digest,
		words.Bytes(res.Bytes), words.Bytes(res.BytesSent), words.Bytes(res.BytesMounted+res.BytesPresent))
	if res.Restored != nil {
		out["restored"] = res.Restored.Error()
		text += "; the model's metadata is restored"
	}
	return printResult(cmd.OutOrStdout(), asJSON, out, text)
}

// tagOfCopy returns the tag of the copy in dst: the given one, or else that of the source, which may be a digest.
func tagOfCopy(source, dst, given string) (string, error) {
	isDigest := func(reference string) bool { return digest.Digest(reference).Validate() == nil }
	switch {
	case isDigest(given):
		return "", fmt.Errorf("%s@%s: give a tag instead of a digest; the copy has the digest of SRC", dst, given)
	case given != "":
		return given, nil
	case isDigest(source):
		return "", fmt.Errorf("%s needs a tag, because SRC has only a digest", dst)
	}
	return source, nil
}
