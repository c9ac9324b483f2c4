package busy

import (
	"context"
	"crypto/sha256"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// runBursts computes for 120 ms once a second, until ctx ends.
func runBursts(ctx context.Context, _ []string) error {
	for {
		for began := time.Now(); time.Since(began) < 120*time.Millisecond; {
		}
		if retry.Sleep(ctx, 880*time.Millisecond) != nil {
			return nil
		}
	}
}

// runSteps computes in steps of some milliseconds, with pauses of the same length, until ctx ends. Each step is a fixed
// amount of work, so it takes longer if the CPU is shared.
func runSteps(ctx context.Context, _ []string) error {
	input := make([]byte, 8<<20)
	pause := time.Hour
	for {
		began := time.Now()
		sha256.Sum256(input)
		pause = min(pause, time.Since(began))
		if retry.Sleep(ctx, pause) != nil {
			return nil
		}
	}
}

// busyPod is a helper with a CPU limit.
type busyPod struct {
	helper string
	limit  int // millicores; 0 means none
}

var (
	burstyPod  = busyPod{"bursts", 500} // waits for about 60 ms once a second
	limitedPod = busyPod{"hog", 300}    // waits for 70 ms of each 100
	harmedPod  = busyPod{"steps", 0}    // waits only for the peer
)

// BenchmarkPreload measures how much longer a preload takes beside Pods that stall than on an idle node. The result is
// the median of three pairs of runs. SHOAL_BENCH_PRELOAD_MIB sets the size of the model.
//
// The node is one CPU, and the links have no limit, so the Pods take their CPU time directly from the preload. They
// request one CPU each, and the peer 400m, as in the chart. The mirror and the rest use the other CPUs.
func BenchmarkPreload(b *testing.B) {
	mib := int64(3072) // the peer needs 5 to 10 seconds to slow a preload down
	if s := os.Getenv("SHOAL_BENCH_PRELOAD_MIB"); s != "" {
		var err error
		mib, err = strconv.ParseInt(s, 10, 64)
		check(b, err)
	}
	if os.Getuid() != 0 || runtime.NumCPU() < 2 {
		b.Fatal("needs root, for cgroups and priorities, and two CPUs")
	}
	peer := newCgroup(b).setResources(400, 0)
	onOtherCPUs(b)
	r := newRegion(b)
	dir := b.TempDir()
	_, err := sample.Make(b.Context(), dir, mib<<20, 4, 3)
	check(b, err)
	r.run("push", dir, r.reference("v1"), "--allow-incomplete", "--state", b.TempDir())
	check(b, os.RemoveAll(dir))
	r.NewNode("measured")
	r.preload(peer, nil) // fills the mirror

	for _, c := range []struct {
		name string
		pods []busyPod
	}{
		{"bursts", []busyPod{burstyPod}},
		{"limit", []busyPod{limitedPod}},
		{"both", []busyPod{burstyPod, limitedPod}},
		{"harmed", []busyPod{harmedPod}},
	} {
		b.Run(c.name, func(b *testing.B) {
			r := &region{r.Region, b, r.registry}
			var ratios []float64
			for range 3 {
				idle, busy := r.preload(peer, nil), r.preload(peer, c.pods)
				ratios = append(ratios, busy.Seconds()/idle.Seconds())
				b.Logf("%d MiB take %.1f s on the idle node, and %.1f s beside the Pods", mib, idle.Seconds(), busy.Seconds())
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[1], "busy/idle")
		})
	}
}

// preload starts the Pods, and the node with an empty disk. It returns how long the node needs for the model.
func (r *region) preload(peer *cgroup, pods []busyPod) time.Duration {
	var flags []string
	var groups []*cgroup
	for _, p := range pods {
		group := newCgroup(r.b).setResources(1000, p.limit)
		defer startPod(r.b, group, p.helper)()
		groups, flags = append(groups, group), append(flags, "--yield-to", group.pressure)
	}
	node := r.node("measured")
	r.desire(nil)
	onNodeCPU(r.b, func() { check(r.b, node.Start(r.b.Context(), flags...)) })
	peer.add(node.Pid())

	began := time.Now()
	r.deliver("v1", node.Name)
	took := time.Since(began)
	for i, group := range groups {
		r.b.Logf("the Pod %v has stalled %.0f %% of the time", pods[i], 100*group.stalled()/took.Seconds())
	}
	node.Kill()
	check(r.b, os.RemoveAll(node.Dir))
	return took
}

// startPod runs a helper on the CPU of the node until stop.
func startPod(b *testing.B, group *cgroup, name string) (stop func()) {
	b.Helper()
	cmd, end := helper(b, name)
	onNodeCPU(b, func() { check(b, cmd.Start()) })
	stop = sync.OnceFunc(func() {
		end.Close()
		if err := cmd.Wait(); err != nil {
			b.Errorf("the helper %s: %v", name, err)
		}
	})
	b.Cleanup(stop)
	group.add(cmd.Process.Pid)
	return stop
}
