package lease

import (
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestRuns(t *testing.T) {
	const pieces = 1000
	now := time.Unix(1_700_000_000, 0)
	has := func(from, to int) bitmap.Bitmap {
		b := bitmap.New(pieces)
		for p := from; p < to; p++ {
			b.Set(p)
		}
		return b
	}
	fast := Report{Have: has(0, 0), Run: 100, ImportRun: 100}
	for name, tt := range map[string]struct {
		asker  Report
		others map[string]Report
		want   []wire.Lease
	}{
		"a node alone":              {fast, nil, []wire.Lease{{Piece: 0, More: 99}, {Piece: 100, More: 99}}},
		"a node of release c1191a0": {Report{Have: has(0, 0)}, nil, []wire.Lease{{Piece: 0}, {Piece: 1}}},
		"a run ends at a piece of the zone": {
			fast, map[string]Report{"b": {Have: has(10, 20)}}, []wire.Lease{{Piece: 0, More: 9}, {Piece: 20, More: 24}},
		},
		"runs get shorter near the end": {
			fast, map[string]Report{"b": {Have: has(0, 960)}}, []wire.Lease{{Piece: 960, More: 9}, {Piece: 970, More: 6}},
		},
		"an import ends with the pieces of its holder": {
			fast, map[string]Report{"b": {Zone: "far", Have: has(0, 30), Run: 1}},
			[]wire.Lease{{Piece: 0, More: 29, From: "b"}, {Piece: 30, More: 24}, {Piece: 55, More: 24}},
		},
		"a holder of release c1191a0 sends single pieces": {
			fast, map[string]Report{"b": {Zone: "far", Have: has(0, pieces)}}, []wire.Lease{{Piece: 0, From: "b"}, {Piece: 1, From: "b"}},
		},
		"a liar's pieces are rescued in runs": {
			Report{Have: has(0, 0), Run: 100, Doubts: []string{"b"}}, map[string]Report{"b": {Have: has(0, pieces)}},
			[]wire.Lease{{Piece: 0, More: 99}, {Piece: 100, More: 99}},
		},
	} {
		table := New(pieces, Config{}, time.Time{})
		for other, r := range tt.others {
			table.Update(other, r, now)
		}
		table.Update("a", tt.asker, now)
		if got, _ := table.LeasePieces("a", Want{Mirror: 2, Imports: 2}, now); !slices.Equal(got, tt.want) {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}

// The pieces of a run end one by one, and those that a lost node has not fetched are free again.
func TestRunOfALostNode(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	table, have := New(100, Config{}, time.Time{}), bitmap.New(100)
	table.Update("a", Report{Have: have, Run: 40}, now)
	table.LeasePieces("a", Want{Mirror: 1}, now)
	have.Set(39)
	table.Update("a", Report{Have: have, Run: 40}, now)
	if c := table.Counts(); c.First != 40 || c.Leased != 39 {
		t.Errorf("%+v", c)
	}
	table.Remove("a")
	table.Update("b", Report{Have: bitmap.New(100), Run: 100}, now)
	if got, _ := table.LeasePieces("b", Want{Mirror: 1}, now); !slices.Equal(got, []wire.Lease{{More: 99}}) {
		t.Errorf("the next node gets %+v", got)
	}
}

// A node imports over two connections from three holders. Two of them need 500 ms for a piece, and one needs 1 ms.
func TestSlowHoldersGetFewImports(t *testing.T) {
	const pieces = 5000
	type running struct {
		wire.Lease
		ends time.Time
	}
	perPiece := map[string]time.Duration{"a": 500 * time.Millisecond, "b": 500 * time.Millisecond, "fast": time.Millisecond}
	now := time.Unix(1_700_000_000, 0)
	table, have := New(pieces, Config{}, time.Time{}), bitmap.New(pieces)
	for name := range perPiece {
		table.Update(name, Report{Zone: "far", Have: bitmap.Full(pieces), Run: 1}, now)
	}
	var open []running
	sent := map[string]int{}
	for run := 1; !table.IsComplete("n"); run = min(2*run, 100) {
		report := Report{Have: have, ImportRun: run}
		for _, l := range open {
			for i := range l.More + 1 {
				report.Open = append(report.Open, l.Piece+i)
			}
		}
		table.Update("n", report, now)
		leases, _ := table.LeasePieces("n", Want{Imports: 2 - len(open)}, now)
		for _, l := range leases {
			open = append(open, running{l, now.Add(time.Duration(l.More+1) * perPiece[l.From])})
			sent[l.From] += l.More + 1
		}
		if len(open) == 0 {
			break
		}
		slices.SortFunc(open, func(a, b running) int { return a.ends.Compare(b.ends) })
		for i := range open[0].More + 1 {
			have.Set(open[0].Piece + i)
		}
		now, open = open[0].ends, open[1:]
	}
	if sent["fast"] < pieces*99/100 {
		t.Errorf("pieces by holder: %v", sent)
	}
}
