package tracker

import (
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The controller learns of the waits of a node that has no problems, within limits, and that they have ended.
func TestWaitsOfNodes(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	r.desire()
	long := wire.Wait{Model: "m", Message: strings.Repeat("x", maxError+1)}
	var revision int64
	for _, sent := range []int{1, wire.MaxWaits + 1, 0} {
		if err := c.Report(wait.Context(t), wire.Progress{Node: "a", Waits: slices.Repeat([]wire.Wait{long}, sent)}); err != nil {
			t.Fatal(err)
		}
		reply := status(t, c, revision, 0)
		want := slices.Repeat([]wire.Wait{{Model: "m", Message: long.Message[:maxError]}}, min(sent, wire.MaxWaits))
		if revision = reply.Revision; len(reply.Nodes) != 1 || !slices.Equal(reply.Nodes[0].Waits, want) {
			t.Errorf("after %d waits: %+v", sent, reply.Nodes)
		}
	}
}
