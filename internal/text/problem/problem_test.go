package problem

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestNote(t *testing.T) {
	for needs, want := range map[Needs]string{
		0:                     "",
		Tenant:                "",
		Tenant | Helm:         "the cluster's administrator, for Helm",
		Nodes | Doctor | Helm: "the cluster's administrator, for Helm, shoal doctor and nodes",
		Registry | Models | OwnPods: "the cluster's administrator, for Shoal's own Pods; " +
			"a user with the ClusterRole shoal-model-editor, for ModelDistributions; " +
			"whoever runs the registry, for its images and logs",
	} {
		if want != "" {
			want = " (Who must act: " + want + ".)"
		}
		if got := needs.Note(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := NeedsNamed(append(needs.Names(), "OfALaterRelease")); got != needs&^Tenant {
			t.Errorf("%q have become %q", needs.Names(), got.Names())
		}
	}
}

func TestProblemOutlastsWrapping(t *testing.T) {
	full := New("the disk is full: %w", io.ErrShortWrite).Advise(Nodes, "free %d GiB", 3)
	full.Reason = "NoRoom"
	err := Needing(Helm, fmt.Errorf("fetch m: %w", errors.Join(full)))
	const want = "fetch m: the disk is full: short write: free 3 GiB " +
		"(Who must act: the cluster's administrator, for Helm and nodes.)"
	if got := ForTenant(err); got != want || ReasonOf(err) != "NoRoom" || !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("the reason %q: %s", ReasonOf(err), got)
	}
	for _, other := range []error{nil, errors.New("set the Helm value peer.dir")} {
		if NeedsOf(other) != 0 || ReasonOf(other) != "" {
			t.Errorf("%v counts as a problem", other)
		}
	}
}
