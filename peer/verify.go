package peer

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
)

// verifyModels is the periodic check (Config.VerifyEvery): it hashes everything on the disk once in each interval,
// until ctx ends. Wrong pieces are fetched again. The check after a crash or a power failure is in
// peer/store/recover.go.
func (p *Peer) verifyModels(ctx context.Context, interval time.Duration) error {
	for retry.SleepAbout(ctx, interval) {
		if err := p.transfers.VerifyAll(ctx); err != nil {
			return err
		}
		if err := p.verifyUnpacked(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// verifyUnpacked hashes the files that were unpacked from layers of ordinary images. The store keeps them in addition
// to the layers.
func (p *Peer) verifyUnpacked(ctx context.Context) error {
	images := map[digest.Digest][]*task{}
	for _, t := range p.allTasks() {
		if img := t.currentImage(); img != nil && img.Ordinary != nil && t.availableAt() != "" {
			images[img.manifest()] = append(images[img.manifest()], t)
		}
	}
	for manifest, tasks := range images {
		right, err := p.cfg.Store.VerifyUnpacked(ctx, manifest)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			p.log.Warn("cannot verify the files of a model", "model", tasks[0].model.Name, "error", err)
			continue
		}
		if right {
			continue
		}
		// Notify all tasks at once: the first one withdraws the files, and with them the names of all models with this
		// image.
		for _, t := range tasks {
			select {
			case t.treeDamaged <- struct{}{}:
			default:
			}
		}
	}
	return nil
}
