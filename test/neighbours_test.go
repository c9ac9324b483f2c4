package test

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// TestModelFromNeighbour: mirror and tracker are frozen, so that requests to them end only by timeouts, as on a lost node. A
// new node finds its neighbour by gossip, and gets everything from there.
func TestModelFromNeighbour(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	image, files := r.addAnyModel()
	reference := r.upstream.host + "/models/m@" + image.Digest().String()
	desired := wire.Desired{Models: []wire.DesiredModel{{Name: "v1", Reference: reference, AllNodes: true}}}
	if err := r.Control.SetDesired(t.Context(), desired); err != nil {
		t.Fatal(err)
	}
	gossip := func() []string {
		flags := r.gossipFlags("v1")
		at := slices.Index(flags, "--model")
		return slices.Delete(flags, at, at+2)
	}
	r.awaitFiles(image, files, r.addNode(gossip()...))

	must(t, r.Mirror.Signal(syscall.SIGSTOP))
	must(t, r.Tracker.Signal(syscall.SIGSTOP))
	began := time.Now()
	cold := r.addNode(append(gossip(), "--model", "v1="+reference)...) // as a volume names it
	r.awaitFiles(image, files, cold)
	t.Logf("the node has the model after %.1f s", time.Since(began).Seconds())
}
