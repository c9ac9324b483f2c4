// Command hub measures the shared endpoint in turns with Olah, another cache for Hugging Face. It needs Linux and root,
// because it runs in private namespaces: no program can reach the real hub, or outlive the benchmark.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/bench/internal/results"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
)

type flags struct {
	only               []string
	runs               int
	mib                int64
	shoal, python, out string
}

// revision is the commit from which this program was built. The Makefile sets it.
var revision string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code, err := execute(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "hub:", err)
		code = 1
	}
	os.Exit(code)
}

// execute runs twice: first to create the private namespaces, then inside them.
func execute(ctx context.Context) (code int, err error) {
	var f flags
	root := &cobra.Command{
		Use: "hub", Long: "Measure the shared endpoint in turns with Olah.\n\n" + conditions(rows),
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(*cobra.Command, []string) error {
			if testbed.RunDir() != "" {
				return measureAll(ctx, f)
			}
			lock, err := testbed.LockBenchmarks(ctx)
			if err != nil {
				return err
			}
			defer lock.Close()
			code, err = testbed.Isolate(ctx, os.TempDir(), "shoal-hub")
			return err
		},
	}
	fl := root.Flags()
	fl.StringSliceVar(&f.only, "only", nil, "comma-separated list of rows (default: all)")
	fl.IntVar(&f.runs, "runs", 3, "number of runs")
	fl.Int64Var(&f.mib, "mib", 512, "size of the model's shards together, in MiB")
	fl.StringVar(&f.shoal, "shoal", "bin/shoal", "the shoal program to measure")
	fl.StringVar(&f.python, "python", "bin/hubs/new", "Python environment with Olah and huggingface_hub")
	fl.StringVar(&f.out, "out", "", "file for the figures of all runs")
	err = root.Execute()
	return code, err
}

func measureAll(ctx context.Context, f flags) error {
	chosen := slices.DeleteFunc(slices.Clone(rows), func(r row) bool {
		return len(f.only) > 0 && !slices.Contains(f.only, r.name)
	})
	if len(chosen) < len(f.only) {
		return fmt.Errorf("--only %v: --help lists the rows", f.only)
	}
	if f.runs < 1 || f.mib < 1 {
		return errors.New("--runs and --mib have to be positive")
	}
	if err := testbed.PrepareMounts(true); err != nil {
		return err
	}
	if err := errors.Join(testbed.RunAll(ctx, "ip link set lo up"), makeCertificate(ctx)); err != nil {
		return err
	}
	fmt.Printf("%s. The shards have %d MiB. Runs: %d.\n%s\n", results.Machine(), f.mib, f.runs, conditions(chosen))
	var all []results.Line
	for _, r := range chosen {
		lines, err := r.compare(ctx, f)
		if err == nil && f.out != "" {
			err = results.Save(f.out, lines)
		}
		if err != nil {
			return fmt.Errorf("row %s: %w", r.name, err)
		}
		all = append(all, lines...)
	}
	return printTable(chosen, all)
}
