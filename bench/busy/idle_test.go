package busy

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

// Each model has the files of a typical language model of 15 to 30 billion parameters. Only the bytes are fewer.
const (
	idleModels         = 50
	shards, smallFiles = 8, 12
	// idleSettle is the time from the last download to the measurement, and idleTime that of the measurement.
	idleSettle, idleTime = 45 * time.Second, 2 * time.Minute
)

// BenchmarkIdleNode measures the CPU time of whole peers that have nothing to do, in thousandths of a CPU. "preloaded" and
// "neighbour" preload 50 models, "unused" has them without needing them, and "empty" has none.
//
// They run with --no-yield, because the cost of yielding depends on the machine and not on the models. "yielding" is an empty
// node without that flag. Without Pods in cgroups, it measures the CPU with a probe, which costs far more.
func BenchmarkIdleNode(b *testing.B) {
	r := newRegion(b)
	var names []string
	for i := range idleModels {
		names = append(names, fmt.Sprintf("model-%d", i))
		r.pushSmallModel(names[i])
	}
	r.addNode("yielding")
	r.addNode("empty", "--no-yield")
	holders := []string{"unused", "preloaded", "neighbour"}
	for _, node := range holders {
		r.addNode(node, "--no-yield", "--keep-free", "8MiB")
	}
	r.desire(names, holders...)
	for _, node := range holders {
		r.awaitReady(node, names...)
		check(b, r.node(node).AwaitChecked(b.Context()))
	}
	r.desire(names, holders[1:]...)
	check(b, retry.Sleep(b.Context(), idleSettle))
	used := map[string]float64{}
	add := func(sign float64) {
		for _, node := range r.Nodes {
			seconds, err := node.CPU()
			check(b, err)
			used[node.Name] += sign * seconds
		}
	}
	add(-1)
	for b.Loop() {
		check(b, retry.Sleep(b.Context(), idleTime))
	}
	add(1)
	for name, seconds := range used {
		b.ReportMetric(1000*seconds/b.Elapsed().Seconds(), "mCPU-"+name)
	}
}

// pushSmallModel pushes a model that shares no layer with others. Each shard has a folder, so that it becomes a layer
// although it is small.
func (r *region) pushSmallModel(name string) {
	dir := r.b.TempDir()
	for i := range shards + smallFiles {
		file := filepath.Join(dir, fmt.Sprintf("file-%d.txt", i))
		if i < shards {
			file = filepath.Join(dir, fmt.Sprintf("shard-%d", i), "weights.bin")
		}
		check(r.b, os.MkdirAll(filepath.Dir(file), 0o755))
		check(r.b, os.WriteFile(file, fmt.Appendf(nil, "%s %16000d", name, i), 0o644))
	}
	r.run("push", dir, r.reference(name), "--plain-http", "--state", r.Path("state"))
}
