// Command fast measures Shoal on links without a limit, beside other programs that do the same work. All programs run on
// this machine, talk over loopback, and keep their data in memory.
//
// It needs Linux. If it is killed, it leaves a folder that the next run removes.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
)

type flags struct {
	size, only, dir string
	diskDir         string
	runs            int
	shoal, before   string
	crane, python   string
	out             string
	profiles, logs  string
}

// revision is the commit from which this program was built. The Makefile sets it.
var revision string

func main() {
	// The kernel kills the children when the thread that started them ends (PR_SET_PDEATHSIG), so this thread has to stay.
	runtime.LockOSThread()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := rootCommand().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "fast:", err)
		os.Exit(1)
	}
}

func rootCommand() *cobra.Command {
	var list strings.Builder
	for _, c := range comparisons {
		fmt.Fprintf(&list, "  %-11s %s\n", c.name, c.what)
	}
	var f flags
	root := &cobra.Command{
		Use:   "fast",
		Short: "Measure Shoal on links without a limit, beside other programs",
		Long: `Measure Shoal on links without a limit, beside other programs. Each run measures both sides of a ratio, one after
the other. The first run is not counted. The last line of stdout is a JSON object with the medians.

Comparisons:
` + list.String(),
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error { return measureAll(cmd.Context(), f) },
	}
	fl := root.Flags()
	fl.StringVar(&f.size, "size", "1GiB", "size of the model; the benchmark needs ten times as much space")
	fl.StringVar(&f.only, "only", "", "comma-separated list of comparisons (default: all)")
	fl.IntVar(&f.runs, "runs", 3, "number of runs that count")
	fl.StringVar(&f.dir, "dir", "/dev/shm", "folder for all data, which is removed at the end")
	fl.StringVar(&f.diskDir, "disk-dir", "/var/tmp", "folder on ext4 or XFS for the comparison load")
	fl.StringVar(&f.shoal, "shoal", "bin/shoal", "the shoal program to measure")
	fl.StringVar(&f.before, "before", "", "folder with the source and the program shoal of an earlier release, named after it, which is measured in turns")
	fl.StringVar(&f.crane, "crane", "bin/crane", "the program crane")
	fl.StringVar(&f.python, "python", "/usr/bin/python3", "a Python that has the module libtorrent")
	fl.StringVar(&f.out, "out", "", "file for the figures of all runs")
	fl.StringVar(&f.profiles, "profiles", "", "folder for CPU profiles of nodes and mirrors (go tool pprof), which slow them down")
	fl.StringVar(&f.logs, "logs", "", "folder for the logs of all programs")
	root.AddCommand(serveCommand(), floorCommand(), relayCommand())
	return root
}
