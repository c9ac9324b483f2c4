// Command record joins the single runs that the scripts of bench/rival have measured for one case, and prints their
// medians. With a second file, it also saves them there for bench/page.
//
//	record RUNS [RESULTS]
package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/shoal-project/shoal/bench/internal/results"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

func run(files []string) error {
	if len(files) < 1 || len(files) > 2 {
		return errors.New("usage: record RUNS [RESULTS]")
	}
	runs, err := results.Read[results.Line](files[0])
	if err != nil {
		return err
	}
	lines := joinRuns(runs)
	if err := results.PrintTable(lines); err != nil || len(files) == 1 {
		return err
	}
	return results.Save(files[1], lines)
}

// joinRuns returns one line for each figure and program, sorted by figure.
func joinRuns(runs []results.Line) (lines []results.Line) {
	for _, r := range runs {
		i := slices.IndexFunc(lines, func(l results.Line) bool { return l.Figure == r.Figure && l.Program == r.Program })
		if i >= 0 {
			lines[i].Runs = append(lines[i].Runs, r.Runs...)
			continue
		}
		r.Machine = results.Machine()
		lines = append(lines, r)
	}
	slices.SortStableFunc(lines, func(a, b results.Line) int { return cmp.Compare(a.Figure, b.Figure) })
	return lines
}
