package publish

import (
	"context"
	"fmt"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
)

// modelSigWarnings warns if the files have a model.sig that lists other names. That is no error: the
// user may not check signatures, or may sign the image.
func modelSigWarnings(ctx context.Context, source Source, files []model.File) []string {
	for _, f := range files {
		if f.Path != modelsig.Name {
			continue
		}
		if err := compareModelSig(ctx, source, f, files); err != nil {
			return []string{modelsig.Name + " will not prove the image: " + err.Error()}
		}
	}
	return nil
}

func compareModelSig(ctx context.Context, source Source, signature model.File, files []model.File) error {
	if signature.Size > modelsig.MaxBytes {
		return fmt.Errorf("it has more than %d MiB: sign the image", modelsig.MaxBytes>>20)
	}
	raw, err := readWhole(ctx, source, signature)
	if err != nil {
		return err
	}
	listed, err := modelsig.Parse(raw)
	if err != nil {
		return err
	}
	sizes := make(map[string]int64, len(files))
	for _, f := range files {
		sizes[f.Path] = f.Size
	}
	return listed.Compare(sizes)
}
