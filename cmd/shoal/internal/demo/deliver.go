//go:build linux

package demo

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/text/progress"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/tracker/wire"
)

// version has the measurements for one version of the model.
type version struct {
	image    *model.Image
	pushed   *publish.PackResult
	moved    int64 // bytes of layers that left the registry
	changed  int64 // bytes of the layers that the nodes did not have
	seconds  float64
	progress []wire.Progress
	nodes    []nodeCheck
}

// deliver pushes the files as a version of the model, waits until all nodes have it, and checks every file. The
// nodes already have the layers in held.
func (d *demo) deliver(ctx context.Context, files, tag string, held []model.Layer) (*version, error) {
	pushed, err := d.push(ctx, files, tag)
	if err != nil {
		return nil, err
	}
	v := &version{pushed: pushed, image: pushed.Image}
	d.sent.reset()
	reference := d.host + "/models/demo:" + tag
	fmt.Fprintf(d.out, "delivering %s to %d nodes\n", tag, d.cfg.Nodes)
	begin := time.Now()
	err = d.tracker.SetDesired(ctx, wire.Desired{Models: []wire.DesiredModel{{Name: "demo", Reference: reference, AllNodes: true}}})
	if err != nil {
		return nil, err
	}
	v.progress, err = d.awaitNodes(ctx, reference)
	if err != nil {
		return nil, err
	}
	// The tracker sorts by name, so node-10 would come before node-2.
	slices.SortFunc(v.progress, func(a, b wire.Progress) int { return slices.Index(d.names, a.Node) - slices.Index(d.names, b.Node) })
	for _, p := range v.progress {
		v.seconds = max(v.seconds, p.Models[0].Seconds)
	}
	v.seconds = min(v.seconds, time.Since(begin).Seconds())
	for _, l := range v.image.Layers {
		v.moved += d.sent.of(l.Digest.String()).Load()
		if !slices.ContainsFunc(held, func(h model.Layer) bool { return h.Digest == l.Digest }) {
			v.changed += l.Size
		}
	}
	fmt.Fprintln(d.out, "comparing every file on every node with the original")
	for _, name := range d.names {
		tree := filepath.Join(d.nodeDir(name), "models", v.image.Manifest.Digest.Encoded())
		check, err := checkNode(ctx, files, tree, d.nodeDir(name))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		v.nodes = append(v.nodes, check)
	}
	return v, nil
}

func (d *demo) push(ctx context.Context, files, tag string) (*publish.PackResult, error) {
	state := filepath.Join(d.dir, "state")
	dir, err := folder.Open(files, folder.Config{StateDir: filepath.Join(state, "checksums")})
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(d.out, "packing and pushing %s\n", tag)
	display := progress.New(d.out, progress.Config{Verb: "pushing", What: "layers"})
	defer display.Close()
	return publish.Pack(ctx, publish.PackConfig{
		Source: dir, Target: d.repo, Tag: tag, StateDir: filepath.Join(state, "pack"),
		Progress: func(p publish.Progress) {
			display.Set(progress.Part{ID: p.Layer, Name: p.Name, Done: p.Done, Size: p.Size, Reused: p.Reused}, p.Total, p.Layers)
		},
	})
}

// stallTime is how long the demo waits without any progress before it gives up.
const stallTime = 2 * time.Minute

// awaitNodes shows the progress until every node has the image, and returns the last reports of the nodes.
func (d *demo) awaitNodes(ctx context.Context, reference string) ([]wire.Progress, error) {
	display := progress.New(d.out, progress.Config{Verb: "delivering", What: "nodes", Parts: len(d.names)})
	defer display.Close()
	var last int64
	changed := time.Now()
	for range concurrent.Ticks(ctx, 200*time.Millisecond, nil) {
		for _, p := range d.procs {
			if err := p.ended(); err != nil {
				return nil, err
			}
		}
		all, err := d.tracker.Progress(ctx)
		if err != nil {
			return nil, err
		}
		all = reportsOn(all, reference)
		var ready int
		var sum int64
		for _, p := range all {
			m := p.Models[0]
			display.Set(progress.Part{ID: slices.Index(d.names, p.Node), Name: p.Node, Done: m.Bytes, Size: m.Total}, m.Total*int64(len(d.names)), 0)
			sum += m.Bytes
			switch m.State {
			case peer.StateReady:
				ready++
			case peer.StateFailed:
				return nil, fmt.Errorf("%s: %s", p.Node, m.Error)
			}
		}
		if ready == len(d.names) {
			return all, nil
		}
		if sum != last {
			last, changed = sum, time.Now()
		}
		if time.Since(changed) > stallTime {
			node := d.procs[2] // the tracker and the mirror are the first two
			return nil, fmt.Errorf("no progress for %s; the last lines in the log of %s:\n%s", stallTime, node.name, node.lastLines())
		}
	}
	return nil, ctx.Err()
}

// reportsOn returns what the nodes report about one image. Each result has this image as its only model.
func reportsOn(all []wire.Progress, reference string) []wire.Progress {
	var found []wire.Progress
	for _, p := range all {
		for _, m := range p.Models {
			if m.Reference == reference {
				found = append(found, wire.Progress{Node: p.Node, Models: []wire.ModelProgress{m}})
			}
		}
	}
	return found
}
