package tracker

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/wire"
)

func setWithSource(source string) (*desiredSet, error) {
	m := wire.DesiredModel{Name: "llm", Reference: "r.example/llm:1", AllNodes: true, Source: source}
	return newDesiredSet("one", delta.Set{Models: []delta.Model{{DesiredModel: m}}}, 10, nil)
}

// TestOnlyMirrorsLearnOfANewSource: it reaches them as a change, and wakes no node.
func TestOnlyMirrorsLearnOfANewSource(t *testing.T) {
	viewOf := func(id certs.Identity, source string) *view {
		set, err := setWithSource(source)
		if err != nil {
			t.Fatal(err)
		}
		return newView([]*desiredSet{set}, id.Name, caller{id: id, known: true})
	}
	mirror, node := certs.Identity{Role: certs.Mirror}, certs.Identity{Role: certs.Node, Name: "a"}
	if before, now := viewOf(mirror, ""), viewOf(mirror, "0123"); now.revision == before.revision || now.models[0].Source != "0123" {
		t.Errorf("a mirror gets %+v", now.models[0])
	}
	if before, now := viewOf(node, ""), viewOf(node, "0123"); now.revision != before.revision {
		t.Errorf("a node gets %+v", now.models[0])
	}
}

func TestLongSourceIsRefused(t *testing.T) {
	if _, err := setWithSource(strings.Repeat("0", maxLabel+1)); err == nil {
		t.Error("the tracker takes it")
	}
}
