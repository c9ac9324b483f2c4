package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
)

// measureBaselines measures the same links without Shoal: every node reads from the registry, and each node reads from the next one.
func (s *suite) measureBaselines(ctx context.Context) (out []baseline, err error) {
	s.twoModels = false
	bed, err := testbed.New(ctx, s.flags.logs)
	if err != nil {
		return nil, err
	}
	r, err := s.newRegion(ctx, bed, s.flags.rate, s.flags.rate)
	if r != nil {
		defer func() { err = errors.Join(err, r.stop(context.WithoutCancel(ctx))) }()
	}
	if err != nil {
		return nil, err
	}
	if err := r.pushModels(ctx); err != nil {
		return nil, err
	}
	for range s.flags.nodes {
		if _, err := r.addHost(ctx, "a", s.flags.rate); err != nil {
			return nil, err
		}
	}
	bound, err := r.measureBound(ctx, r.Nodes[0])
	if err != nil {
		return nil, err
	}
	fromRegistry, err := r.downloadOnAll(ctx, func(i int) []string {
		dir := r.Path("pull", strconv.Itoa(i))
		_ = os.MkdirAll(dir, 0o755) // the download reports what is wrong with it
		return []string{"download", r.reference("one"), dir}
	})
	if err != nil {
		return nil, err
	}
	for _, n := range r.Nodes {
		p, err := n.Place.StartTool(ctx, "zeros", s.self, "send-zeros", r.hosts[n.Name].IP+":7000")
		if err != nil {
			return nil, err
		}
		defer p.Kill()
	}
	ring, err := r.downloadOnAll(ctx, func(i int) []string {
		next := r.Nodes[(i+1)%len(r.Nodes)]
		return []string{"receive-zeros", r.hosts[next.Name].IP + ":7000", strconv.FormatInt(s.size, 10)}
	})
	return []baseline{
		{"every node from the registry", s.flags.nodes, fromRegistry, fromRegistry / bound},
		{"a ring, no checks and no disk", s.flags.nodes, ring, ring / bound},
	}, err
}

// downloadOnAll runs this program with other arguments on all nodes at once, and returns the seconds of the slowest one.
func (r *region) downloadOnAll(ctx context.Context, args func(i int) []string) (slowest float64, err error) {
	seconds := make([]float64, len(r.Nodes))
	group, ctx := errgroup.WithContext(ctx)
	for i, n := range r.Nodes {
		group.Go(func() error {
			var d download
			err := n.Place.Output(ctx, &d, append([]string{r.suite.self}, args(i)...)...)
			seconds[i] = d.Seconds
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return 0, err
	}
	return slices.Max(seconds), nil
}
