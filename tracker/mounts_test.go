package tracker

import (
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The controller learns which Pods have an earlier image of a model, within limits, and that they have ended.
func TestPodsOfEarlierImage(t *testing.T) {
	r, old := newRegion(t, Config{}), "r.example.com/m@sha256:"+strings.Repeat("1", 64)
	c, name := r.client(), wire.EarlierName("team.m", old)
	r.desire(wire.DesiredModel{Name: name, Reference: old})
	ofOtherModel := wire.Mount{Image: wire.EarlierName("team.pinned", old), Pod: "team/other"}
	for _, sent := range []int{1, wire.MaxMounts + 1, 0} {
		mounts := append(slices.Repeat([]wire.Mount{{Image: name, Pod: "team/p"}}, sent), ofOtherModel)
		if err := c.Report(wait.Context(t), wire.Progress{Node: "a", Mounts: mounts}); err != nil {
			t.Fatal(err)
		}
		got, want := status(t, c, 0, 0).Models[0], slices.Repeat([]string{"team/p"}, min(sent, wire.MaxNotes))
		if int(got.PodCount) != min(sent, wire.MaxMounts) || !slices.Equal(got.Pods, want) {
			t.Errorf("after %d mounts: %+v", sent, got)
		}
	}
}
