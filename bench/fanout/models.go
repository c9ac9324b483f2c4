package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

func (r *region) reference(model string) string {
	return r.registry.Listen + "/models/bench:" + model
}

// pushModels pushes all models of the suite, from the registry's own host.
func (r *region) pushModels(ctx context.Context) error {
	for _, m := range r.suite.models {
		err := r.registry.Place.Output(ctx, nil, r.suite.shoal, "push", filepath.Join(r.suite.dir, "models", m), r.reference(m),
			"--plain-http", "--state", filepath.Join(r.suite.dir, "state"))
		if err != nil {
			return err
		}
	}
	if r.suite.flags.sparse {
		return sample.DigHoles(ctx, filepath.Join(r.suite.dir, "registry"))
	}
	return nil
}

// setDesired replaces the desired set: these nodes (nil for all) should have the models.
func (r *region) setDesired(ctx context.Context, models []string, nodes []*node) error {
	var d wire.Desired
	for _, m := range models {
		wanted := wire.DesiredModel{Name: m, Reference: r.reference(m), AllNodes: nodes == nil}
		for _, n := range nodes {
			wanted.Nodes = append(wanted.Nodes, n.Name)
		}
		d.Models = append(d.Models, wanted)
	}
	raw, err := json.Marshal(d)
	if err != nil {
		return err
	}
	file := r.Path("desired.yaml")
	if err := os.WriteFile(file, raw, 0o600); err != nil {
		return err
	}
	return r.ApplyDesired(ctx, file)
}

// awaitModels waits until the nodes have the models, and records how much memory the nodes use.
func (r *region) awaitModels(ctx context.Context, models []string, nodes ...*node) error {
	peak, err := regiontest.AwaitModels(ctx, 50*time.Millisecond, models, nodes...)
	r.peak = max(r.peak, peak)
	return err
}

// awaitBytes waits until the node has this many bytes of models.
func awaitBytes(ctx context.Context, n *node, want int64) error {
	return wait.PollEvery(ctx, 20*time.Millisecond, func(ctx context.Context) error {
		status, err := n.Status(ctx)
		var has int64
		for _, m := range status.Models {
			has += m.Bytes
		}
		if err == nil && has < want {
			return fmt.Errorf("%s has %d of %d bytes", n.Name, has, want)
		}
		return wait.Final(err)
	})
}

// verifyFiles compares every file of the nodes with the source.
func (r *region) verifyFiles(ctx context.Context, models []string, nodes []*node) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(2)
	for _, n := range nodes {
		for _, m := range models {
			group.Go(func() error { return sample.Check(ctx, n.ModelDir(m), r.suite.sums[m]) })
		}
	}
	return group.Wait()
}
