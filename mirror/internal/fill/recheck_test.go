package fill

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
)

// TestRechecksAreBounded: a hostile node cannot keep the mirror's disk busy by reporting blobs that are right.
func TestRechecksAreBounded(t *testing.T) {
	d, now := newRechecks(), time.Now()
	hostile, honest := certs.Identity{Role: certs.Node, Name: "n1"}, certs.Identity{Role: certs.Node, Name: "n2"}
	checks := 0
	for range 100 {
		if d.count(hostile, 1, now) {
			checks++
		}
	}
	if checks != maxUselessChecks {
		t.Errorf("a node caused %d checks without a result", checks)
	}
	for range 100 {
		if !d.count(honest, 1, now) {
			t.Fatal("reports of a node that is right are ignored")
		}
		d.count(honest, -1, now)
	}
	if !d.count(hostile, 1, now.Add(checkedFor)) {
		t.Error("reports of a node are ignored for ever")
	}
}
