package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/shoal-project/shoal/bench/internal/results"
)

// row is one case, which Shoal and Olah both get.
type row struct {
	name, what string
	clients    int
	light      bool   // the clients are not huggingface_hub, and only receive
	cached     bool   // the server has the model before the clients start
	besideOne  bool   // one client is measured first, with another server
	mib        int64  // 0: that of --mib
	link       link   // of the source
	third      string // a further server to compare with
	targets    []target
}

// target is a limit for a figure of Shoal, which is first divided by another figure if there is one.
type target struct {
	figure, by     string
	required, goal float64
}

var (
	gigabit    = link{mbit: 1000}
	crowdGoals = []target{{"cpu_per_gib", "olah.cpu_per_gib", 0.4, 0.2}, {"seconds", "olah.seconds", 0.5, 0.3}}
)

var rows = []row{
	{name: "crowd", what: "8 clients, cached", clients: 8, cached: true, third: "static", targets: crowdGoals},
	{name: "light", what: "the same with Go clients that only receive", clients: 8, cached: true, light: true, targets: crowdGoals},
	{
		name: "single", what: "one client, cached, beside Go's file server", clients: 1, cached: true,
		third: "static", targets: []target{{"seconds", "static.seconds", 1.15, 1}},
	},
	{
		name: "link", what: "one client, not cached", clients: 1, link: gigabit,
		third: "source", targets: []target{{"seconds", "source.seconds", 1.1, 1}},
	},
	{
		name: "connections", what: "one client, not cached", clients: 1, link: link{mbit: 100, each: true},
		third: "source", targets: []target{{"seconds", "source.seconds", 0.5, 0.2}},
	},
	{name: "copies", what: "8 clients, not cached", clients: 8, link: gigabit, targets: []target{{"copies", "", 1.05, 1}}},
	{
		name: "requests", what: "100 clients, 8 at a time, not cached, with 4 MiB", clients: 100, besideOne: true, mib: 4,
		targets: []target{{"requests", "shoal.requests_for_one", 3, 1.5}},
	},
}

func conditions(chosen []row) string {
	var text strings.Builder
	text.WriteString(`The model has 4 shards and 4 small files. The source imitates Hugging Face without Xet.
All servers have the same TLS certificate, and all files are in memory. Each run starts a new server.
Olah has its defaults, but a worker for each CPU, and its clients have longer timeouts.
A server's CPU time counts until it is idle.
A client is a process with snapshot_download, an empty cache and no token. Python's start is not timed.

`)
	for _, r := range chosen {
		fmt.Fprintf(&text, "  %-12s %s; the source has %s\n", r.name, r.what, r.link)
	}
	return text.String()
}

// compare measures the servers in turns. Its figures have names such as hub.crowd.shoal.seconds.
func (r row) compare(ctx context.Context, f flags) (lines []results.Line, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer os.RemoveAll(path("caches"))
	size := cmp.Or(r.mib, f.mib) << 20
	source, err := startSource(ctx, size, r.link)
	if err != nil {
		return nil, err
	}
	servers := []string{"shoal", "olah"}
	if r.third != "" {
		servers = append(servers, r.third)
	}
	runs := map[string][]float64{}
	for run := range f.runs {
		for _, i := range results.Order(run, len(servers)) {
			figures, err := trial{f, r, source, servers[i]}.measure(ctx)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", servers[i], err)
			}
			fmt.Fprintf(os.Stderr, "%s, run %d, %s:", r.name, run+1, servers[i])
			for _, name := range slices.Sorted(maps.Keys(figures)) {
				runs[servers[i]+"."+name] = append(runs[servers[i]+"."+name], figures[name])
				fmt.Fprintf(os.Stderr, " %s=%.2f", name, figures[name])
			}
			fmt.Fprintln(os.Stderr)
		}
	}
	for _, t := range r.targets {
		for _, server := range servers[:2] {
			name := server + "." + t.figure
			for run, by := range runs[strings.Replace(t.by, "shoal", server, 1)] {
				runs[name+"_ratio"] = append(runs[name+"_ratio"], runs[name][run]/by)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(runs)) {
		lines = append(lines, results.Line{
			Figure: "hub." + r.name + "." + name, Program: results.Now,
			Runs: runs[name], Size: size, Commit: revision, Machine: results.Machine(),
		})
	}
	return lines, nil
}

func printTable(chosen []row, lines []results.Line) error {
	medians := map[string]float64{}
	for _, l := range lines {
		medians[l.Figure] = l.Median()
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nROW\tFIGURE\tSHOAL\tOLAH\tREQUIRED\tGOAL")
	for _, r := range chosen {
		for _, t := range r.targets {
			what, name := t.figure, t.figure
			if t.by != "" {
				what, name = what+" / "+strings.TrimPrefix(t.by, "shoal."), name+"_ratio"
			}
			shoal, olah := medians["hub."+r.name+".shoal."+name], medians["hub."+r.name+".olah."+name]
			fmt.Fprintf(table, "%s\t%s\t%.3f\t%.3f\t%g\t%g\n", r.name, what, shoal, olah, t.required, t.goal)
		}
	}
	return table.Flush()
}
