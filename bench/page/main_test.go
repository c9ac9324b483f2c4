package main

import (
	"bytes"
	"encoding/xml"
	"os"
	"strings"
	"testing"
)

func TestPageShowsTheRawResults(t *testing.T) {
	files, err := render("../..")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is outdated: run make bench-page (%v)", name, err)
		}
		if strings.HasSuffix(name, ".svg") {
			if err := xml.Unmarshal(want, new(struct{})); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestMissingFigureIsAnError(t *testing.T) {
	if text, err := (measured{}).Figure("cold.plain"); err == nil {
		t.Errorf("a figure without results is shown as %q", text)
	}
	if text, err := (measured{}).Ratio("cold, 8 nodes at 200 Mbit/s"); err == nil {
		t.Errorf("a ratio without results is shown as %q", text)
	}
}
