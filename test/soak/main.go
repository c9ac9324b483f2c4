// Command soak runs a region of real processes for a long time, breaks them, and checks that Shoal still works. The
// region is a registry, a tracker, two mirrors and some nodes, each on its own host. Nodes and mirrors have small
// disks. Models are pushed, desired on changing nodes, and removed. A client pulls ordinary images like containerd
// does.
//
// The time is divided into rounds. In a round, processes are killed, frozen and disconnected, disks are filled, single
// connections trickle, and stored files are changed, cut, deleted or get a flipped byte, often several at the same time
// (plan.go). Then all faults except damaged files and trickling connections are removed, and Shoal has to recover. The
// soak checks the following. The first check that fails ends it with exit code 1:
//
//   - A file of a model that programs can see is right. The one exception is a file that the soak has damaged on that disk.
//     The node finds it, withdraws the model, and repairs the file. So a wrong file is an error only if it was not damaged
//     since it was last found right, or if it outlasts a quiet period.
//   - No model stays Ready for more than two minutes while one of its files is wrong or missing (ready.go). Only --scrub
//     finds a flipped byte, because the modification time stays. Half of the nodes have neither, so that --scrub does not
//     hide a failure of the cheap check.
//   - No wrong byte spreads: every node checks each piece that it gets. An image that a client receives whole has its digest, with
//     the same exception. containerd notices that and asks again, and then the node looks at its disk first.
//   - After a round, every desired model is Ready on every node that should have it, in one copy, within a bound.
//   - Each process stays below its limit of anonymous memory, and never ends by itself.
//   - At the end nothing is left of models that were removed, no process has more goroutines than when it was idle, and
//     each one ends in order.
//
// It needs root and iproute2. Everything happens in private namespaces and one folder. So several soaks can run at the
// same time, and a killed one leaves nothing behind.
package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

type flags struct {
	time    time.Duration
	fast    bool
	seed    uint64
	nodes   int
	recover time.Duration
	shoal   string
	logs    string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code, err := execute(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		code = 1
	}
	os.Exit(code)
}

func execute(ctx context.Context) (code int, err error) {
	var f flags
	root := &cobra.Command{
		Use:   "soak",
		Short: "Break a region of real processes for a long time, and see whether Shoal keeps its promises",
		Args:  cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) (err error) { //nolint:contextcheck // the run inside gets it
			if dir := testbed.RunDir(); dir != "" {
				code, err = run(cmd.Context(), f, dir)
				return err
			}
			code, err = testbed.Isolate(cmd.Context(), os.TempDir(), "shoal-soak")
			return err
		},
	}
	fl := root.Flags()
	fl.DurationVar(&f.time, "time", 20*time.Minute, "for how long faults happen, about")
	fl.Uint64Var(&f.seed, "seed", 0, "chooses the faults and their order; 0 is a random one, which is printed")
	fl.BoolVar(&f.fast, "fast", false, "use links that are ten times as fast, and larger models, so that nodes lease runs and exchange ranges")
	fl.IntVar(&f.nodes, "nodes", 4, "number of nodes")
	fl.DurationVar(&f.recover, "recover", 4*time.Minute, "for how long recovering from a round may take")
	fl.StringVar(&f.shoal, "shoal", "bin/shoal", "the program that is tested")
	fl.StringVar(&f.logs, "logs", "", "folder for the logs of all programs, a file a host (default: a new one, if the soak fails)")
	root.AddCommand(regiontest.RegistryCommand()) //nolint:contextcheck // cobra passes it
	err = root.ExecuteContext(ctx)
	return code, err
}

func (f *flags) choose() {
	for f.seed == 0 {
		f.seed = uint64(rand.Uint32())
	}
}

func (f flags) scale() scale {
	if f.fast {
		return fastLinks
	}
	return slowLinks
}
