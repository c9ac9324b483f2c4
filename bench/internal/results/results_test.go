package results

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSaveReplacesAllLinesOfAFigure(t *testing.T) {
	file := filepath.Join(t.TempDir(), "fast.jsonl")
	other := Line{Figure: "cold.plain", Program: Now, Runs: []float64{1}}
	renewed := Line{Figure: "lock.ratio", Program: Now, Runs: []float64{2}}
	first := []Line{other, {Figure: "lock.ratio", Program: Now}, {Figure: "lock.ratio", Program: Before}}
	for _, lines := range [][]Line{first, {renewed}} {
		if err := Save(file, lines); err != nil {
			t.Fatal(err)
		}
	}
	got, err := Read[Line](file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]Line{other, renewed}, got); diff != "" {
		t.Error(diff)
	}
}
