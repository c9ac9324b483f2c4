// Package page tests the web page in Chromium, with a real tracker and simulated nodes. Run it with make test-page, which
// also runs TestPage of package e2e on real clusters.
package page

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/browser"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/tracker/wire"
)

const gib = 1 << 30

func shoal(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, os.Getenv("SHOAL"), args...)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// region is a tracker with its page.
type region struct {
	*regiontest.Region
	dashboard *exec.Cmd
	url       string
	models    []wire.DesiredModel
}

// newRegion starts a region in which all nodes should have models with these names.
func newRegion(t testing.TB, names ...string) *region {
	t.Helper()
	r := region{Region: &regiontest.Region{Shoal: os.Getenv("SHOAL"), Dir: t.TempDir(), Plaintext: true}}
	t.Cleanup(r.Close)
	must(t, r.StartTracker(t.Context()))
	for k, name := range names {
		reference := fmt.Sprintf("registry.example.com/models/model-%02d@sha256:%064x", k, k)
		r.models = append(r.models, wire.DesiredModel{Name: name, Reference: reference, AllNodes: true})
	}
	must(t, r.Control.SetDesired(t.Context(), wire.Desired{Models: r.models}))
	r.dashboard = shoal(t.Context(), "dashboard", "--open=false", "--plaintext", "--tracker", r.Tracker.URL())
	r.url = browser.ServePage(t, r.dashboard)
	return &r
}

// newLargeRegion returns a region with 50 models. Its 1,000 nodes have not reported yet.
func newLargeRegion(t testing.TB) *region {
	t.Helper()
	var names []string
	for k := range 50 {
		names = append(names, fmt.Sprintf("default.model-%02d", k))
	}
	return newRegion(t, names...)
}

const largeNodes = 1000

// progress returns the report of a node that has all models but the first, and this many bytes of that one.
func (r *region) progress(node int, bytes int64) wire.Progress {
	p := wire.Progress{Node: fmt.Sprintf("node-%03d", node), Disk: wire.Disk{Size: 2000 * gib, Free: 900 * gib, Room: 500*gib - int64(node)<<20}}
	for k, m := range r.models {
		now := wire.ModelProgress{Name: m.Name, Reference: m.Reference, State: "Ready", Bytes: 16 * gib, Total: 16 * gib, Seconds: 100}
		if (node+k)%3 == 0 {
			now.InMemoryBytes = now.Total
		}
		if k == 0 {
			now.State, now.Bytes, now.PeerBytes, now.InMemoryBytes = "Fetching", bytes, bytes, -1
		}
		p.Models = append(p.Models, now)
	}
	return p
}

func (r *region) reportAll(t testing.TB, nodes int) {
	t.Helper()
	for node := range nodes {
		must(t, r.Control.Report(t.Context(), r.progress(node, gib)))
	}
}
