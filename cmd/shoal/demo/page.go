//go:build linux

package demo

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/cmd/shoal/internal/page"
)

// openPage shows the page of shoal dashboard in a browser. It is served until ctx ends.
func (d *demo) openPage(ctx context.Context, group *errgroup.Group) error {
	p, err := page.Listen(ctx, page.Config{Listen: "127.0.0.1:0", Title: "demo", Read: page.FromTracker(d.tracker)})
	if err != nil {
		return err
	}
	group.Go(func() error { return p.Serve(ctx) })
	p.Announce(d.out, true)
	return nil
}
