package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/words"
)

func inspectCommand(cluster ClusterFlags) *cobra.Command {
	var (
		from   registryFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use:     "inspect REF",
		Short:   "Show the metadata, layers and files of a model image",
		Example: "  shoal inspect registry.example.com/models/qwen3-8b:v2",
		Args:    cli.Args("REF"),
		RunE: func(cmd *cobra.Command, args []string) error {
			repo, closeImage, err := from.openImage(cmd.Context(), args[0], nil)
			if err != nil {
				return err
			}
			defer closeImage()
			image, err := model.Resolve(cmd.Context(), repo, repo.Reference.Reference)
			if cause, ok := errors.AsType[*model.OrdinaryError](err); ok {
				return printOrdinaryImage(cmd.Context(), cmd.OutOrStdout(), asJSON, repo, args[0], cause)
			}
			if err != nil {
				return err
			}
			metadata, err := publish.ReadMetadata(cmd.Context(), repo, image.Layers)
			if err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: the metadata of the model is not shown: %v\n", err)
			}
			return printImage(cmd.OutOrStdout(), asJSON, args[0], image, metadata)
		},
	}
	from.register(cmd, "", "the registry")
	from.logIn = cluster(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

func printImage(w io.Writer, asJSON bool, reference string, image *model.Image, metadata model.Metadata) error {
	if asJSON {
		return json.NewEncoder(w).Encode(map[string]any{"digest": image.Digest(), "layers": image.Layers, "metadata": metadata})
	}
	files, size := image.CountFiles()
	rows := [][]string{{"LAYER", "SIZE", "FILE", "SHA256"}}
	for _, l := range image.Layers {
		for _, f := range l.Files {
			if f.Executable {
				f.Path += " (executable)"
			}
			rows = append(rows, []string{words.Digest(l.Digest.String()), words.Bytes(f.Size), f.Path, words.Digest(f.SHA256.String())})
		}
	}
	_, err := fmt.Fprintf(w, "%s@%s\n%s, %s, %s\n%s\n%s", reference, image.Digest(),
		words.Count(len(image.Layers), "layer", "layers"), words.Count(files, "file", "files"),
		words.Bytes(size), metadataLines(metadata), words.Table(rows))
	return err
}

// metadataLines returns a line for each thing that is known about the model.
func metadataLines(m model.Metadata) string {
	var text strings.Builder
	for _, row := range [][2]string{
		{"architecture", m.Architecture}, {"parameters", m.ParamSize()}, {"precision", m.Precision},
		{"quantization", m.Quantization}, {"licence", strings.Join(m.Licenses, ", ")},
	} {
		if row[1] != "" {
			fmt.Fprintf(&text, "%-13s %s\n", row[0]+":", row[1])
		}
	}
	return text.String()
}

// printOrdinaryImage prints the layers of an image without Shoal's metadata. Its files are only known after a download.
func printOrdinaryImage(ctx context.Context, w io.Writer, asJSON bool, repo *registry.Repository, reference string, cause *model.OrdinaryError) error {
	image, err := ordinary.Resolve(ctx, repo, repo.Reference.Reference)
	if err != nil {
		return err
	}
	if asJSON {
		return json.NewEncoder(w).Encode(map[string]any{"digest": image.Manifest.Digest, "ordinary": cause.Error(), "layers": image.Layers})
	}
	note := fmt.Sprintf("Nodes download it more slowly than a model image, because %v.%s", cause, repairAdvice(reference, cause))
	if name, ok := strings.CutSuffix(reference, model.ModelPackSuffix); ok {
		note = fmt.Sprintf("This tag is for tools that read the CNCF ModelPack format. The model image is %s.", name)
	}
	rows := [][]string{{"LAYER", "SIZE", "TYPE"}}
	for _, l := range image.Layers {
		rows = append(rows, []string{words.Digest(l.Digest.String()), words.Bytes(l.Size), l.MediaType})
	}
	_, err = fmt.Fprintf(w, "%s@%s\n%s, %s\n%s\n\n%s", reference, image.Manifest.Digest,
		words.Count(len(image.Layers), "layer", "layers"), words.Bytes(image.Size()), note, words.Table(rows))
	return err
}
