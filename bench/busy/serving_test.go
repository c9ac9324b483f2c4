package busy

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	units "github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// BenchmarkServing measures how much a transfer slows down a server on the same node. It logs the 99th percentile of the response
// time, first on an idle node, and then while the node receives a model. There are three cases:
//
//   - pods: --yield-to names the cgroup of the server
//   - canary: without --yield-to
//   - off: with --no-yield
//
// For numbers to publish, set the size of the model with SHOAL_BENCH_YIELD_MIB. SHOAL_BENCH_YIELD_RATE sets how much each of the
// two other nodes sends per second.
//
// The node is one CPU with only its peer and the server. Everything that would run on other machines uses the other CPUs: the registry,
// the mirror, the other nodes, and the clients of the server. In a virtual machine, the hypervisor can take away a busy CPU for longer
// than a request takes. The control run shows this effect: instead of a transfer, a loop with the lowest priority keeps the CPU busy.
func BenchmarkServing(b *testing.B) {
	mib := int64(48)
	if s := os.Getenv("SHOAL_BENCH_YIELD_MIB"); s != "" {
		var err error
		if mib, err = strconv.ParseInt(s, 10, 64); err != nil {
			b.Fatal(err)
		}
	}
	if os.Getuid() != 0 || runtime.NumCPU() < 2 {
		b.Fatal("needs root, for a cgroup and priorities, and two CPUs")
	}
	for _, mode := range []string{"pods", "canary", "off"} {
		b.Run(mode, func(b *testing.B) { servingComesFirst(b, mode, mib) })
	}
}

func servingComesFirst(b *testing.B, mode string, mib int64) {
	onOtherCPUs(b)
	group := newCgroup(b)
	var serving *service
	onNodeCPU(b, func() { serving = startService(b) })
	group.add(serving.pid)

	r := newRegion(b)
	dir := b.TempDir()
	_, err := sample.Make(b.Context(), dir, mib<<20, 1, 3)
	check(b, err)
	r.run("push", dir, r.reference("v1"), "--allow-incomplete", "--state", b.TempDir())
	limit := cmp.Or(os.Getenv("SHOAL_BENCH_YIELD_RATE"), "50MiB")
	perSender, err := units.RAMInBytes(limit)
	check(b, err)
	fromBoth := strconv.FormatInt(2*perSender, 10) // without a limit of their own, receivers would turn to the mirror
	r.addNode("sender", "--no-yield", "--max-upload", limit)
	r.addNode("second", "--no-yield", "--max-upload", limit, "--max-download", limit)
	r.addNode("third", "--no-yield", "--max-upload", "1KiB", "--max-download", fromBoth)
	flags := map[string][]string{"pods": {"--yield-to", group.pressure}, "off": {"--no-yield"}}[mode]
	onNodeCPU(b, func() { r.addNode("measured", append(flags, "--max-download", fromBoth)...) })
	r.deliver("v1", "sender")
	unix.Sync() // otherwise, the push would still be written during the first measurement

	during := func(nodes ...string) latencies {
		finish := serving.load(b)
		r.deliver("v1", nodes...)
		return finish()
	}
	idle := during("sender", "second")
	stop := keepBusy(b)
	control := during("sender", "second", "third")
	stop()
	began := time.Now()
	busy := during("sender", "second", "third", "measured")
	took := time.Since(began)
	b.ReportMetric(float64(busy.quantile(.99))/float64(idle.quantile(.99)), "p99/idle")
	b.Logf("%s: p99 %s idle, %s (%.2f x) while %d MiB came at %.0f MiB/s, %s control; p50 %s, %s, %s",
		mode, idle.quantile(.99), busy.quantile(.99), float64(busy.quantile(.99))/float64(idle.quantile(.99)),
		mib, float64(mib)/took.Seconds(), control.quantile(.99), idle.quantile(.5), busy.quantile(.5), control.quantile(.5))
}

// onNodeCPU runs f. Processes that f starts use only the first CPU.
func onNodeCPU(b *testing.B, f func()) {
	b.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, node unix.CPUSet
	node.Set(0)
	if err := unix.SchedGetaffinity(0, &before); err != nil {
		b.Fatal(err)
	}
	if err := unix.SchedSetaffinity(0, &node); err != nil {
		b.Fatal(err)
	}
	defer func() {
		if err := unix.SchedSetaffinity(0, &before); err != nil {
			b.Error(err)
		}
	}()
	f()
}

// keepBusy runs a loop with the lowest priority on the CPU of the node until stop.
func keepBusy(b *testing.B) (stop func()) {
	b.Helper()
	var end io.Closer
	var cmd *exec.Cmd
	onNodeCPU(b, func() {
		cmd, end = helper(b, "busy")
		if err := cmd.Start(); err != nil {
			b.Fatal(err)
		}
	})
	stop = sync.OnceFunc(func() {
		end.Close()
		if err := cmd.Wait(); err != nil {
			b.Errorf("the loop: %v", err)
		}
	})
	b.Cleanup(stop)
	return stop
}

// onOtherCPUs limits this process to the other CPUs until the benchmark ends.
func onOtherCPUs(b *testing.B) {
	b.Helper()
	var before, others unix.CPUSet
	if err := unix.SchedGetaffinity(0, &before); err != nil {
		b.Fatal(err)
	}
	others = before
	others.Clear(0)
	confine := func(set *unix.CPUSet) {
		tids, err := ownThreads()
		if err != nil {
			b.Fatal(err)
		}
		for _, tid := range tids {
			if err := unix.SchedSetaffinity(tid, set); err != nil && !errors.Is(err, unix.ESRCH) {
				b.Fatal(err)
			}
		}
	}
	confine(&others)
	b.Cleanup(func() { confine(&before) })
}
