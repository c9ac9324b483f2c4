package tracker

import (
	"testing"

	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestLabelsStayInTheTracker: a label that changes no selection wakes no node.
func TestLabelsStayInTheTracker(t *testing.T) {
	selector, _ := selection.ParseSelector("for=m")
	revisions := func(note string) [2]string {
		set, err := setOf("", wire.Desired{Models: []wire.DesiredModel{{
			Name: "team.a", Namespace: "team", ObjectName: "a", Reference: "reg/a:1", AllNodes: true,
			Labels: map[string]string{"for": "m", "note": note}, Login: &wire.Login{Password: "secret"},
		}}})
		if err != nil {
			t.Fatal(err)
		}
		selected := set.selected("team", "for=m", selector).reply("")
		if m := selected.Models; len(m) != 1 || m[0].Login != nil || m[0].Labels != nil {
			t.Errorf("selected: %+v", m)
		}
		desired := newView([]*desiredSet{set}, "n1", caller{}).reply("")
		return [2]string{selected.Revision, desired.Revision}
	}
	if before, after := revisions("1"), revisions("2"); before != after {
		t.Errorf("the revisions %v have become %v", before, after)
	}
}
