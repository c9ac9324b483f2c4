package images

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/table"
	"github.com/shoal-project/shoal/model/publish"
)

func copyCommand() *cobra.Command {
	var (
		from, to registryFlags
		state    string
		parallel int
		asJSON   bool
	)
	cmd := &cobra.Command{
		Use:   "copy SRC DST",
		Short: "Copy an image from one registry to another",
		Long: `Copy the image SRC (registry/repository:tag or @digest) to DST (registry/repository[:tag]). Without a tag, DST gets the tag
of SRC.

The command copies the complete image: every platform, Shoal's metadata, the ModelPack manifest, and what others have attached
to the image, such as signatures. It also copies images that Shoal did not pack. To pack the files of an artifact that
Kubernetes cannot mount, use "shoal push oci://SRC DST" instead.

It sends only what DST does not have, and nothing within one registry. It verifies every byte, and writes the tag last. If it
was stopped, run the same command again to continue.

Some tools compress the layers of a model when they copy it, or lose its metadata. Nodes download such a copy more slowly. To
repair it, copy it with this command; SRC and DST can be the same.

Credentials are those of "docker login" for each of the registries.`,
		Example: `  shoal copy registry.example.com/models/qwen3-8b:v1 registry.eu.example.com/models/qwen3-8b
  shoal copy localhost:5000/qwen3-8b:v1 registry.example.com/models/qwen3-8b:v1 --from-plain-http`,
		Args: wantArgs("SRC", "DST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			t, end := startDisplay(cmd, "copying")
			defer end()
			src, err := from.openImage(cmd.Context(), args[0], t)
			if err != nil {
				return err
			}
			defer src.Close()
			dst, err := to.open(cmd.Context(), args[1], t)
			if err != nil {
				return err
			}
			defer dst.Close()
			tag, err := tagOfCopy(src, dst)
			if err != nil {
				return err
			}
			return copyImage(cmd, publish.CopyConfig{
				From: src, To: dst, Tag: src.Reference.Reference, ToTag: tag,
				StateDir: state, Parallel: parallel, Progress: t.progress, Log: t.log,
			}, end, asJSON)
		},
	}
	from.register(cmd, "from-", "the registry of SRC")
	to.register(cmd, "to-", "the registry of DST")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object on the last line of stdout")
	cmd.Flags().StringVar(&state, "state", defaultState(), "folder for the state of unfinished copies")
	cmd.Flags().IntVar(&parallel, "parallel", 0, "number of blobs that are copied in parallel, each with 8 MiB of memory (0: a good default)")
	return cmd
}

// copyImage copies an image, calls end, and prints the result.
func copyImage(cmd *cobra.Command, cfg publish.CopyConfig, end func(), asJSON bool) error {
	res, err := publish.Copy(cmd.Context(), cfg)
	end()
	if err != nil {
		return err
	}
	reference := cfg.To.Name() + ":" + cfg.ToTag
	out := map[string]any{
		"reference": reference, "digest": res.Root.Digest, "manifests": res.Manifests, "blobs": res.Blobs,
		"bytes": res.Bytes, "bytes_sent": res.BytesSent, "bytes_mounted": res.BytesMounted, "bytes_present": res.BytesPresent,
	}
	text := fmt.Sprintf("%s@%s: %s, %s sent, %s reused", reference, res.Root.Digest,
		table.Bytes(res.Bytes), table.Bytes(res.BytesSent), table.Bytes(res.BytesMounted+res.BytesPresent))
	if res.Restored != nil {
		out["restored"] = res.Restored.Error()
		text += "; the model's metadata is restored"
	}
	return printResult(cmd.OutOrStdout(), asJSON, out, text)
}

// tagOfCopy returns the tag of the copy: that of dst, or else that of src.
func tagOfCopy(src, dst *registry.Repository) (string, error) {
	isDigest := func(reference string) bool { return strings.Contains(reference, ":") }
	switch tag := dst.Reference.Reference; {
	case isDigest(tag):
		return "", fmt.Errorf("%s@%s: give a tag instead of a digest; the copy has the digest of SRC", dst.Name(), tag)
	case tag != "":
		return tag, nil
	case isDigest(src.Reference.Reference):
		return "", fmt.Errorf("%s needs a tag, because SRC has only a digest", dst.Name())
	}
	return src.Reference.Reference, nil
}
