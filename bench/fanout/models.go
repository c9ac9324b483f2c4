package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/tracker/wire"
)

func (r *region) reference(model string) string {
	return r.registry.host.IP + ":" + registryPort + "/models/bench:" + model
}

// pushModels pushes all models of the suite, from the registry's own host.
func (r *region) pushModels(ctx context.Context) error {
	for _, m := range r.suite.models {
		err := r.registry.host.Output(ctx, nil, r.suite.shoal, "push", filepath.Join(r.suite.dir, "models", m), r.reference(m),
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
		model := wire.DesiredModel{Name: m, Reference: r.reference(m), AllNodes: nodes == nil}
		for _, n := range nodes {
			model.Nodes = append(model.Nodes, n.name)
		}
		d.Models = append(d.Models, model)
	}
	raw, err := json.Marshal(d)
	if err != nil {
		return err
	}
	file := filepath.Join(r.dir, "desired.yaml")
	if err := os.WriteFile(file, raw, 0o600); err != nil {
		return err
	}
	flags, err := r.tlsFlags(ctx, "controller")
	if err != nil {
		return err
	}
	args := []string{r.suite.shoal, "desired", file, "--tracker", r.scheme() + r.tracker.host.IP + ":" + trackerPort}
	return r.tracker.host.Output(ctx, nil, append(args, flags...)...)
}

// awaitModels waits until the nodes have the models, and records how much memory the nodes use.
func (r *region) awaitModels(ctx context.Context, models []string, nodes ...*node) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		done := 0
		for _, n := range nodes {
			if _, ok := n.ReadyAfter(models); ok {
				done++
			}
			select {
			case <-n.Done():
				return fmt.Errorf("%s ended by itself:\n%s", n.name, n.LastLines())
			default:
			}
			memory, err := probe.AnonymousMemory(n.Pid())
			if err != nil {
				return err
			}
			r.peak = max(r.peak, memory)
		}
		if done == len(nodes) {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), describeUnfinished(ctx, models, nodes))
		case <-tick.C:
		}
	}
}

// describeUnfinished returns an error with the status and the last log lines of all nodes that lack one of the models.
func describeUnfinished(ctx context.Context, models []string, nodes []*node) error {
	var late []string
	for _, n := range nodes {
		if _, ok := n.ReadyAfter(models); !ok {
			status, _ := n.Get(context.WithoutCancel(ctx), "/status")
			late = append(late, n.name+": "+string(status)+"\n"+n.LastLines())
		}
	}
	return errors.New(strings.Join(late, "\n"))
}

// receivedBytes returns how many bytes of models the node reports.
func (n *node) receivedBytes(ctx context.Context) (int64, error) {
	raw, err := n.Get(ctx, "/status")
	if err != nil {
		return 0, err
	}
	var p wire.Progress
	if err := json.Unmarshal(raw, &p); err != nil {
		return 0, err
	}
	var sum int64
	for _, m := range p.Models {
		sum += m.Bytes
	}
	return sum, nil
}

// awaitBytes waits until the node has this many bytes of models.
func (n *node) awaitBytes(ctx context.Context, want int64) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		has, err := n.receivedBytes(ctx)
		if err != nil || has >= want {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// verifyFiles compares every file of the nodes with the source.
func (r *region) verifyFiles(ctx context.Context, models []string, nodes []*node) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(2)
	for _, n := range nodes {
		for _, m := range models {
			group.Go(func() error {
				tree, err := filepath.EvalSymlinks(filepath.Join(n.dir, "models", "by-name", m))
				if err != nil {
					return err
				}
				for name, want := range r.suite.sums[m] {
					got, err := sample.Sum(ctx, filepath.Join(tree, name))
					if err != nil {
						return err
					}
					if got != want {
						return fmt.Errorf("%s: file %s of model %s has the wrong content", n.name, name, m)
					}
				}
				return nil
			})
		}
	}
	return group.Wait()
}
