package main

import (
	"context"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

// startProfiles records CPU profiles of mirror, tracker and nodes for the next five seconds, if --profiles is set. wait returns when
// the files are written.
func (r *region) startProfiles(ctx context.Context) (wait func() error) {
	var group errgroup.Group
	if r.suite.flags.profiles == "" {
		return group.Wait
	}
	for _, d := range append([]*regiontest.Daemon{r.Mirror, r.Tracker}, r.Nodes...) {
		group.Go(func() error { return d.Profile(ctx, 5, filepath.Join(r.suite.flags.profiles, d.Name+".pprof")) })
	}
	return group.Wait
}
