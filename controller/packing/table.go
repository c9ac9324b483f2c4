package packing

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// While a model is packed or copied, this file writes file tables of its finished layers, from which nodes fetch them
// (ADR 37). Such a table is a blob that no manifest lists, so nobody can take it for an image.

const (
	// minTableLayer is the size from which a table lists a layer. Smaller ones are not worth a round of messages.
	minTableLayer = 16 << 20
	// tablePause is the shortest time between two tables.
	tablePause = time.Second
)

// tableWriter writes the tables for one registry.
type tableWriter struct {
	to *registry.Repository
	// from has the hash layers. It is nil if the registry gets them with their layers.
	from *registry.Repository
	// describe returns layers of the model. Those that it lacks may be in its next result.
	describe func(ctx context.Context) ([]model.Layer, error)
	progress *layerProgress

	listed []model.Layer
}

// tableRetry has the pauses after failures. A slow disk of the registry lets single requests time out.
var tableRetry = retry.Policy{Base: time.Second, Max: time.Minute}

// start writes tables until stop is called.
func (w *tableWriter) start(ctx context.Context) (stop func()) {
	return concurrent.Start(ctx, func(ctx context.Context) {
		for pause, failures := aheadInterval, 0; retry.Sleep(ctx, pause) == nil; {
			err := w.listFinished(ctx)
			if err == nil {
				pause, failures = aheadInterval, 0
				continue
			}
			if failures == 0 && ctx.Err() == nil && w.progress.log != nil {
				w.progress.log.Info("nodes get further layers later", "registry", w.to.Name(), "error", err)
			}
			pause, failures = tableRetry.Pause(failures), failures+1
		}
	})
}

// listFinished writes a table if further layers are finished, and pauses after it.
func (w *tableWriter) listFinished(ctx context.Context) error {
	unlisted := map[digest.Digest]bool{}
	for _, desc := range w.progress.current().FinishedLayers() {
		isListed := slices.ContainsFunc(w.listed, func(l model.Layer) bool { return l.Digest == desc.Digest })
		if desc.Size >= minTableLayer && !isListed {
			unlisted[desc.Digest] = true
		}
	}
	if len(unlisted) == 0 {
		return nil
	}
	described, err := w.describe(ctx)
	if err != nil {
		return err
	}
	added := slices.DeleteFunc(slices.Clone(described), func(l model.Layer) bool { return !unlisted[l.Digest] })
	if len(added) > 0 {
		if err := w.writeTable(ctx, added); err != nil {
			return err
		}
	}
	return retry.Sleep(ctx, tablePause)
}

func (w *tableWriter) writeTable(ctx context.Context, added []model.Layer) error {
	listed := slices.Concat(w.listed, added)
	raw, err := json.Marshal(listed)
	if err != nil {
		return err
	}
	if len(raw) > model.MaxUnfinishedTable {
		return fmt.Errorf("the file table of the finished layers has more than %d bytes", model.MaxUnfinishedTable)
	}
	for _, l := range added {
		if w.from == nil {
			break
		}
		hashes, err := content.FetchAll(ctx, w.from, l.HashesDescriptor())
		if err == nil {
			err = w.to.Push(ctx, l.HashesDescriptor(), bytes.NewReader(hashes))
		}
		if err != nil {
			return fmt.Errorf("copy the hash layer of %s: %w", l.Digest, err)
		}
	}
	desc := content.NewDescriptorFromBytes(model.MediaTypeFileTable, raw)
	if err := w.to.Push(ctx, desc, bytes.NewReader(raw)); err != nil {
		return err
	}
	w.listed = listed
	w.progress.setTable(desc.Digest)
	return nil
}

func layersOf(ctx context.Context, repo *registry.Repository, tag string) ([]model.Layer, error) {
	image, err := model.Resolve(ctx, repo, tag)
	if err != nil {
		return nil, err
	}
	return image.Layers, nil
}

// packedLayers collects the layers of a packing for a tableWriter.
type packedLayers struct {
	mu  sync.Mutex
	all []model.Layer
}

func (p *packedLayers) add(l model.Layer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A layer is packed again if the registry has deleted it.
	if !slices.ContainsFunc(p.all, func(other model.Layer) bool { return other.Digest == l.Digest }) {
		p.all = append(p.all, l)
	}
}

func (p *packedLayers) describe(context.Context) ([]model.Layer, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.all), nil
}
