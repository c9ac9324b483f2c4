//go:build linux

package demo

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/dashboard"
)

// openPage shows the page of shoal dashboard in a browser. It is served until ctx ends.
func (d *demo) openPage(ctx context.Context, group *errgroup.Group) error {
	p, err := dashboard.Listen(ctx, dashboard.Config{Listen: "127.0.0.1:0", Title: "demo", Read: dashboard.FromTracker(d.tracker)})
	if err != nil {
		return err
	}
	group.Go(func() error { return p.Serve(ctx) })
	p.Announce(d.out, true)
	return nil
}
