// Command scale measures tracker, mirror and controller with thousands of nodes and models. Run it
// with make bench-scale.
//
// The three are the real program, with mutual TLS and a real API server, in real time. The
// controller is a member that steers Pods; make bench-fleet measures a hub. Nodes are simulated in
// this process, each with the real client of the tracker. They have a model as soon as they should.
// The registry has only manifests, and no kubelet or scheduler runs.
//
// For each node, the cluster has one adapter and ten Pods, and for ten nodes one model of 16 layers.
// A node preloads four models on average, and selects 100 adapters of two layers.
//
// For shoal status, the benchmark writes a ModelDistribution for each of them, as a hub would.
//
// The last line of the output is a JSON array with a result for each size.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/go-logr/logr"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"
)

// config is one size.
type config struct {
	Nodes    int `json:"nodes"`
	Models   int `json:"models"`
	Adapters int `json:"adapters"`
	Pods     int `json:"pods"`

	shoal, tools         string
	onlyIdle, onlyStatus bool
}

// result is what was measured at one size.
type result struct {
	config
	// Idle is by component.
	Idle map[string]load `json:"idle"`
	// IdleFailures counts failed calls of nodes. With many, the machine cannot carry this size.
	IdleFailures int64 `json:"idle_failures"`
	// These are all bytes that the tracker reads and writes, with headers and TLS.
	PodBytes     int64 `json:"pod_bytes,omitempty"`
	AdapterBytes int64 `json:"adapter_bytes,omitempty"`
	// NewModelSeconds is the longest time until ImageReadable, of three models after a deletion.
	NewModelSeconds float64 `json:"new_model_seconds,omitempty"`
	// ScaleUpCPUSeconds is what the controller uses while 500 Pods start.
	ScaleUpCPUSeconds float64            `json:"scale_up_cpu_seconds,omitempty"`
	Restarts          map[string]restart `json:"restarts,omitempty"`
	// StatusSeconds is the longest of three runs of shoal status -A.
	StatusSeconds float64 `json:"status_seconds,omitempty"`
}

// load is what a process needs on average. PeakMiB counts from its start.
type load struct {
	CPUs        float64 `json:"cpus"`
	MiB         float64 `json:"mib"`
	PeakMiB     float64 `json:"peak_mib"`
	MBPerSecond float64 `json:"mb_per_second"`
}

// restart is what happens after a component was killed.
type restart struct {
	// Seconds is the time until all statuses show what has changed meanwhile.
	Seconds float64 `json:"seconds"`
	// Dropped counts the models that nodes were told to give up.
	Dropped int64   `json:"dropped"`
	PeakMiB float64 `json:"peak_mib"`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	var cfg config
	sizes := flag.String("nodes", "200,2000", "numbers of nodes, each a multiple of 100")
	podsPerNode := flag.Int("pods-per-node", 10, "running Pods on each node")
	flag.BoolVar(&cfg.onlyIdle, "only-idle", false, "measure only the idle components")
	flag.BoolVar(&cfg.onlyStatus, "only-status", false, "measure only shoal status -A")
	flag.StringVar(&cfg.shoal, "shoal", "bin/shoal", "the program")
	flag.StringVar(&cfg.tools, "tools", "bin/tools", "the folder of make tools")
	flag.Parse()
	ctrllog.SetLogger(logr.Discard())
	debug.SetGCPercent(400) // the nodes should take little CPU from the components
	var all []result
	for size := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(size)
		if err != nil || n <= 0 || n%groupSize != 0 {
			return fmt.Errorf("--nodes %q: want multiples of %d", size, groupSize)
		}
		cfg.Nodes, cfg.Models, cfg.Adapters, cfg.Pods = n, n/10, n, n**podsPerNode
		fmt.Printf("%d nodes, %d models, %d adapters, %d Pods\n", n, cfg.Models, cfg.Adapters, cfg.Pods)
		r, err := measure(ctx, cfg)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", n, err)
		}
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b result) int { return a.Nodes - b.Nodes })
	if len(all) > 1 && !cfg.onlyIdle && !cfg.onlyStatus {
		small, large := all[0], all[len(all)-1]
		fmt.Printf("the controller needs %.1f times the memory, and %.1f times the CPU for new Pods\n",
			large.Idle[controller].PeakMiB/small.Idle[controller].PeakMiB,
			large.ScaleUpCPUSeconds/small.ScaleUpCPUSeconds)
	}
	return json.NewEncoder(os.Stdout).Encode(all)
}
