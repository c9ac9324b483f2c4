package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/shoal-project/shoal/bench/internal/results"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
)

func measureAll(ctx context.Context, f flags) error {
	if f.runs < 1 || f.parallel < 1 || f.link.mbit <= 0 {
		return errors.New("--runs, --parallel and --mbit have to be positive")
	}
	runtime.GOMAXPROCS(runtime.NumCPU() + 4*f.parallel) // links must not wait for registries that hash
	if err := testbed.PrepareMounts(true); err != nil {
		return err
	}
	sites, err := planSites(ctx, f)
	if err != nil {
		return err
	}
	lines := make([][]results.Line, len(sites))
	err = concurrent.Times(ctx, len(sites), f.parallel, func(ctx context.Context, i int) (err error) {
		lines[i], err = sites[i].compare(ctx)
		return err
	})
	if err == nil && f.out != "" {
		err = results.Save(f.out, slices.Concat(lines...))
	}
	if err != nil {
		return err
	}
	return results.Print(slices.Concat(lines...))
}

func planSites(ctx context.Context, f flags) (sites []*site, err error) {
	bed, err := testbed.New(ctx, "")
	if err != nil {
		return nil, err
	}
	for i, r := range rows {
		if len(f.only) > 0 && !slices.Contains(f.only, r.name) {
			continue
		}
		r.files, r.mib = cmp.Or(f.files, r.files), cmp.Or(f.mib, r.mib)
		s := &site{flags: f, row: r, ip: [2]string{fmt.Sprintf("10.78.%d.1", i), fmt.Sprintf("10.78.%d.2", i)}}
		if s.host, err = bed.Host(ctx, r.name, r.name, ""); err != nil {
			return nil, err
		}
		sites = append(sites, s)
	}
	if len(sites) < len(f.only) {
		return nil, fmt.Errorf("--only %v: --help lists the rows", f.only)
	}
	return sites, nil
}

// compare measures Shoal and its rival in turns.
func (s *site) compare(ctx context.Context) (lines []results.Line, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if err := s.start(ctx); err != nil {
		return nil, err
	}
	figures := map[string][]float64{}
	add := func(name string, value float64) { figures[name] = append(figures[name], value) }
	var rival time.Duration
	for range s.flags.runs {
		own := make([]time.Duration, len(s.row.own))
		for i, w := range s.row.own {
			if own[i], err = s.measure(ctx, w); err != nil {
				return nil, err
			}
			add(w.name+"_s", own[i].Seconds())
		}
		if s.flags.noRivals {
			continue
		}
		if isSlow := rival > 2*own[0]; !isSlow {
			if rival, err = s.measureRivals(ctx); err != nil {
				return nil, err
			}
			add("rival_s", rival.Seconds())
		}
		for i, w := range s.row.own {
			add(w.name, own[i].Seconds()/rival.Seconds())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(figures)) {
		lines = append(lines, results.Line{
			Figure: fmt.Sprintf("loss_%g.%s.%s", s.flags.link.loss, s.row.name, name), Program: results.Now,
			Runs: figures[name], Size: s.row.mib << 20, Commit: revision, Machine: results.Machine(),
		})
	}
	return lines, nil
}

// measureRivals returns the time of the fastest rival, and keeps only that one for later runs. A rival
// is stopped when it has lost.
func (s *site) measureRivals(ctx context.Context) (time.Duration, error) {
	defer func() { s.limit = 0 }()
	var winner way
	for _, w := range s.row.rivals {
		switch took, err := s.measure(ctx, w); {
		case errors.Is(err, context.DeadlineExceeded):
			fmt.Fprintf(os.Stderr, "%s, %s: slower than %s\n", s.row.name, w.name, winner.name)
		case err != nil:
			return 0, err
		default:
			s.limit, winner = took, w
		}
	}
	s.row.rivals = []way{winner}
	return s.limit, nil
}
