package publish

import (
	"context"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// CheckDigest reads all files of a source, and returns a *DigestError unless they give the image cfg.Expect. Unlike
// Pack, it believes neither a registry nor saved progress, and writes nothing.
//
// It needs Source, Files and Expect of cfg, and also uses Rules, EarlierChecksums and Parallel.
func CheckDigest(ctx context.Context, cfg PackConfig) (err error) {
	if err := cfg.Expect.Validate(); err != nil {
		return err
	}
	p := &packer{source: cfg.Source, uploads: cfg.Uploads.orOwn(), inRepository: &repositoryLayers{}}
	p.layers, p.groups, err = cfg.Rules.PlanLayers(cfg.Files)
	if err != nil {
		return err
	}
	err = concurrent.Times(ctx, len(p.layers), p.parallel(cfg), func(ctx context.Context, i int) (err error) {
		p.layers[i], err = p.hashLayer(ctx, i)
		return err
	})
	if err != nil {
		return err
	}
	_, err = p.describeImage(cfg)
	return err
}
