package main

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/bench/internal/results"
)

func TestSavingReplacesOnlyTheSameCase(t *testing.T) {
	file := filepath.Join(t.TempDir(), "fanout.jsonl")
	cold := func(nodes int, ratio float64) result { return result{Scenario: "cold", Nodes: nodes, Ratio: ratio} }
	for _, run := range [][]result{{cold(4, 1.1), cold(8, 1.2)}, {cold(16, 1.3), cold(4, 1.4)}} {
		if err := saveResults(file, run, nil); err != nil {
			t.Fatal(err)
		}
	}
	got, err := results.Read[result](file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]result{cold(4, 1.4), cold(8, 1.2), cold(16, 1.3)}, got); diff != "" {
		t.Error(diff)
	}
}
