package tracker

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestFirstAnswerOfAMirrorCounts(t *testing.T) {
	r := newRegion(t, Config{})
	r.desire(wire.DesiredModel{Name: "m", Reference: "r.example/m:1", AllNodes: true, Lookup: "now"})
	first, other := digest.FromString("first").String(), digest.FromString("other").String()
	for _, step := range []struct{ name, sender, lookup, answer, want string }{
		{"a node answers", "a", "now", other, ""},
		{"the answer for an earlier set", wire.MirrorName, "before", other, ""},
		{"the first answer", wire.MirrorName, "now", first, first},
		{"a second answer", wire.MirrorName + "/2", "now", other, first},
	} {
		report := wire.Progress{Node: step.sender, Lookups: map[string]string{step.lookup: step.answer}}
		must(t, r.client().Report(wait.Context(t), report))
		if got := r.desired("b", "", 0).Models[0].Digest; got != step.want {
			t.Errorf("%s: nodes get %q, want %q", step.name, got, step.want)
		}
	}
}
