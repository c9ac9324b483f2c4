// Command fanout measures how fast many nodes get a model. It runs a real registry, mirror, tracker and real peers on simulated
// hosts (network namespaces), whose links have a limited rate in both directions.
//
// It needs root and iproute2. If it is interrupted, it leaves nothing on the machine. If it is killed, it leaves a folder that
// the next run removes.
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

type flags struct {
	nodes     int
	size      string
	files     int
	sparse    bool
	rate      string
	scenario  string
	runs      int
	plaintext bool
	baselines bool
	dir       string
	shoal     string
	before    string
	out       string
	logs      string
	trace     string
	profiles  string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code, err := execute(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "fanout:", err)
		code = 1
	}
	os.Exit(code)
}

// execute runs the command line. The program runs twice: first to create the private namespaces, then inside them.
func execute(ctx context.Context) (code int, err error) {
	var f flags
	root := &cobra.Command{
		Use:   "fanout",
		Short: "Measure how fast many nodes get a model over links with a limited rate",
		Long: "Measure how fast many nodes get a model over links with a limited rate. The last line of stdout is a JSON object.\n\nScenarios:\n" +
			describeScenarios(),
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error { //nolint:contextcheck // the run inside the namespaces gets it
			if dir := testbed.RunDir(); dir != "" {
				return measureAll(cmd.Context(), f, dir)
			}
			lock, err := testbed.LockBenchmarks(cmd.Context())
			if err != nil {
				return err
			}
			defer lock.Close()
			code, err = testbed.Isolate(cmd.Context(), cmp.Or(f.dir, os.TempDir()), "shoal-bench")
			return err
		},
	}
	f.register(root)
	root.AddCommand(regiontest.RegistryCommand(), downloadCommand(), sendZerosCommand(), receiveZerosCommand()) //nolint:contextcheck // cobra passes it
	err = root.ExecuteContext(ctx)
	return code, err
}

func (f *flags) register(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.IntVar(&f.nodes, "nodes", 8, "number of nodes")
	fl.StringVar(&f.size, "size", "128MiB", "size of the model")
	fl.IntVar(&f.files, "files", 1, "number of files of the model")
	fl.BoolVar(&f.sparse, "sparse", false, "make all but the first MiB of each file a hole, also in the registry: for large models with --dir")
	fl.StringVar(&f.rate, "rate", "200mbit", "rate of each link in each direction, in the format of tc(8)")
	fl.StringVar(&f.scenario, "scenario", "cold", "scenario, comma-separated list of scenarios, or all")
	fl.IntVar(&f.runs, "runs", 1, "number of runs of each scenario; the one with the median ratio is reported")
	fl.BoolVar(&f.plaintext, "plaintext", false, "do not use TLS between the components")
	fl.BoolVar(&f.baselines, "baselines", false, "also measure without Shoal: every node pulls from the registry, and a ring of nodes")
	fl.StringVar(&f.dir, "dir", "", "folder on a disk for the data of the nodes, removed at the end (default: in memory, because one disk is too slow for many nodes)")
	fl.StringVar(&f.shoal, "shoal", "bin/shoal", "the shoal program to measure")
	fl.StringVar(&f.before, "before", "", "the shoal program of an earlier release, which is measured in turns")
	fl.StringVar(&f.out, "out", "", "file that gets a line of JSON for each result, in place of an earlier one of the same case")
	fl.StringVar(&f.logs, "logs", "", "folder for the logs of all programs, one file for each host")
	fl.StringVar(&f.trace, "trace", "", "file for the bytes that each link has carried, a line of CSV every 100 ms")
	fl.StringVar(&f.profiles, "profiles", "", "folder for CPU profiles of mirror, tracker and peers (go tool pprof)")
}

func describeScenarios() string {
	var lines strings.Builder
	for _, s := range scenarios {
		fmt.Fprintf(&lines, "  %-14s %s\n", s.name, s.what)
	}
	return lines.String()
}
