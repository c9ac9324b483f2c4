package publish

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// CopyToLayout copies an image unchanged into an OCI layout, with everything that Copy copies. Of cfg, it uses From, Tag,
// ToTag, AllowLostSignatures, Parallel, Progress, Warn and Log. If it is interrupted, the next call keeps the blobs that were
// complete. After an error, the layout names the same images as before.
func CopyToLayout(ctx context.Context, cfg CopyConfig, to ocilayout.Location) (*CopyResult, error) {
	if cfg.From == nil || cfg.Tag == "" {
		return nil, errors.New("copy: from and tag are needed")
	}
	cfg.ToTag = cmp.Or(cfg.ToTag, cfg.Tag)
	c := &copier{
		from: cfg.From, opener: newCopyOpener(cfg.From), onProgress: cfg.Progress,
		log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
	}
	root, err := c.from.Resolve(ctx, cfg.Tag)
	if err != nil {
		return nil, fmt.Errorf("image %s of %s: %w", cfg.Tag, c.from.Name(), err)
	}
	graph, result, err := c.readImage(ctx, cfg, root)
	if err != nil {
		return nil, err
	}
	kept, err := keepSignatures(ctx, graph, to)
	if err != nil {
		return nil, err
	}
	entries, err := layoutEntries(graph, cfg.ToTag)
	if err != nil {
		return nil, err
	}
	all, documents := slices.Clone(graph.blobs), slices.Concat(graph.manifests, kept)
	for _, m := range documents {
		all = append(all, m.Desc)
	}
	w, err := ocilayout.Create(to, all, entries)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	if !w.Locked() {
		c.log.Warn("this file system does not support locks: make sure that no other copy writes there", "to", to.Path)
	}
	c.planBlobs(graph.blobs)
	if err := concurrent.Times(ctx, len(c.blobs), parallelOr(cfg.Parallel), func(ctx context.Context, i int) error {
		if err := c.writeBlob(ctx, w, i); err != nil {
			return fmt.Errorf("copy blob %s from %s to %s: %w", c.blobs[i].Digest, c.from.Name(), to, err)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	manifests, err := writeManifests(ctx, w, documents)
	if err == nil {
		err = w.Commit()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", to, err)
	}
	c.countBytes(result, manifests)
	return result, nil
}

// layoutEntries returns what index.json lists of an image: the tags that it has in a registry, and its referrers.
func layoutEntries(graph *imageGraph, tag string) ([]ocispec.Descriptor, error) {
	if err := ocilayout.CheckTag(tag); err != nil {
		return nil, err
	}
	entries := []ocispec.Descriptor{ocilayout.Named(graph.root.Desc, tag)}
	if graph.modelPack.Raw != nil {
		if err := checkModelTag(tag); err != nil {
			return nil, err
		}
		entries = append(entries, ocilayout.Named(graph.modelPack.Desc, tag+model.ModelPackSuffix))
	}
	for _, name := range slices.Sorted(maps.Keys(graph.signatures)) {
		entries = append(entries, ocilayout.Named(graph.signatures[name].Desc, name))
	}
	for _, m := range graph.manifests {
		if subject, _ := subjectOf(m); subject.Digest != "" { // readGraph has parsed it
			entries = append(entries, m.Desc)
		}
	}
	return entries, nil
}

// writeBlob makes sure that the layout has blob i.
func (c *copier) writeBlob(ctx context.Context, w *ocilayout.Writer, i int) error {
	desc := c.blobs[i]
	if w.Has(ctx, desc) {
		c.tallies[i].present = desc.Size
		c.reportProgress(i, desc.Size, true)
		return nil
	}
	body, err := c.opener.openFrom(ctx, desc, 0, readahead.Caller{})
	if err != nil {
		return err
	}
	defer body.Close()
	err = w.Write(desc, io.TeeReader(body, counter(func(n int) {
		c.tallies[i].sent += int64(n)
		c.reportProgress(i, c.tallies[i].sent, false)
	})))
	if errors.Is(err, ocilayout.ErrDamaged) {
		err = fmt.Errorf("%w: %s", err, c.from.RepairAdvice(desc.Digest))
	}
	return err
}

// counter is an io.Writer that is only told how many bytes are written.
type counter func(n int)

func (count counter) Write(p []byte) (int, error) {
	count(len(p))
	return len(p), nil
}

func writeManifests(ctx context.Context, w *ocilayout.Writer, manifests []model.Document) (t tally, err error) {
	for _, m := range manifests {
		if w.Has(ctx, m.Desc) {
			t.present += m.Desc.Size
			continue
		}
		if err := w.Write(m.Desc, bytes.NewReader(m.Raw)); err != nil {
			return t, err
		}
		t.sent += m.Desc.Size
	}
	return t, nil
}
