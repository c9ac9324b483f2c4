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

func TestCoresFor(t *testing.T) {
	for _, c := range []struct {
		gbit, cpuPerGiB float64
		want            int
	}{{25, 4.1, 12}, {100, 4.1, 48}, {25, 0.1, 1}} {
		if got := coresFor(c.gbit, c.cpuPerGiB); got != c.want {
			t.Errorf("%v Gbit/s at %v CPU seconds per GiB need %d cores, want %d", c.gbit, c.cpuPerGiB, got, c.want)
		}
	}
}

func TestSeparateRunsOfTheRivalStayApart(t *testing.T) {
	all, err := readResults("../results")
	if err != nil {
		t.Fatal(err)
	}
	const absent = "Dragonfly did not take part"
	for setUp, wantAbsent := range map[string]bool{"shoal tls": true, "dragonfly": false} {
		all.Rival = rivalFile{{Figure: "new case" + timeFigure, Program: setUp, Runs: []float64{1}}}
		page, err := writePage(all)
		if err != nil {
			t.Fatal(err)
		}
		earlier, later, _ := strings.Cut(string(page), "These runs are separate")
		if strings.Contains(earlier, "| new case |") || !strings.Contains(later, "| new case |") {
			t.Errorf("%s: the new case is not among the separate runs", setUp)
		}
		if got := strings.Contains(later, absent); got != wantAbsent {
			t.Errorf("%s: the page says %q: %v, want %v", setUp, absent, got, wantAbsent)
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
