// Command fleet measures a hub with many models and clusters. Run it with make bench-fleet.
//
// The hub is the real program, with a real API server, a real registry, and a stand-in for OSS. With direct connections, two
// members are real API servers. The other members, and Karmada, are simulated in this process. No member has a controller:
// each reports a replica as Ready as soon as it gets it.
//
// The last line of the output is a JSON array of all runs.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/go-logr/logr"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"
)

// config is one run.
type config struct {
	Engine   string `json:"engine"`
	Models   int    `json:"models"`
	Clusters int    `json:"clusters"`

	shoal, tools string
	// idle is how long a restarted hub is watched. 0 skips the restart.
	idle time.Duration
}

// result is what a run has measured.
type result struct {
	config
	// PackSeconds is the time until all models are in the registry, and SettleSeconds from then until all are Ready in all clusters.
	PackSeconds   float64 `json:"pack_seconds"`
	SettleSeconds float64 `json:"settle_seconds"`
	// CPUSeconds is what the hub has used during SettleSeconds.
	CPUSeconds float64 `json:"cpu_seconds"`
	// PeakMiB is the most resident memory of the hub, before or after its restart.
	PeakMiB float64  `json:"peak_mib"`
	Restart *restart `json:"restart,omitempty"`
}

// restart counts what a hub should not do: IdleWrites before it is stopped, and the others after it is started again.
type restart struct {
	IdleWrites       int64 `json:"idle_writes"`
	Writes           int64 `json:"writes"`
	RegistryWrites   int64 `json:"registry_writes"`
	ConditionChanges int64 `json:"condition_changes"`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "fleet:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	var large config
	flag.IntVar(&large.Models, "models", 200, "number of models")
	flag.IntVar(&large.Clusters, "clusters", 50, "number of clusters")
	flag.StringVar(&large.shoal, "shoal", "bin/shoal", "the program")
	flag.StringVar(&large.tools, "tools", "bin/tools", "the folder of make tools")
	flag.DurationVar(&large.idle, "idle", 20*time.Second, "how long the hub is watched before and after its restart")
	engines := flag.String("engines", "direct,karmada", "engines to measure")
	rounds := flag.Int("rounds", 3, "how often the large fleet and the two small ones are measured in turns")
	flag.Parse()
	ctrllog.SetLogger(logr.Discard())
	var all []result
	for large.Engine = range strings.SplitSeq(*engines, ",") {
		fewModels, fewClusters := large, large
		fewModels.Models, fewClusters.Clusters = max(1, large.Models/10), max(1, large.Clusters/10)
		var byModels, byClusters []float64
		for round := range *rounds {
			for i, cfg := range []config{large, fewModels, fewClusters} {
				if i+round > 0 {
					cfg.idle = 0
				}
				r, err := measure(ctx, cfg)
				if err != nil {
					return fmt.Errorf("%d models on %d clusters, %s: %w", cfg.Models, cfg.Clusters, cfg.Engine, err)
				}
				r.print()
				all = append(all, r)
			}
			last := all[len(all)-3:]
			byModels, byClusters = append(byModels, last[0].CPUSeconds/last[1].CPUSeconds), append(byClusters, last[0].CPUSeconds/last[2].CPUSeconds)
		}
		slices.Sort(byModels)
		slices.Sort(byClusters)
		fmt.Printf("%s: ten times the models cost %.1f times the CPU, and ten times the clusters %.1f times\n", large.Engine, byModels, byClusters)
	}
	return json.NewEncoder(os.Stdout).Encode(all)
}

func (r result) print() {
	fmt.Printf("%-7s %3d models on %2d clusters: packed in %4.1f s, settled in %4.1f s with %4.1f CPU seconds, at most %3.0f MiB\n",
		r.Engine, r.Models, r.Clusters, r.PackSeconds, r.SettleSeconds, r.CPUSeconds, r.PeakMiB)
	if s := r.Restart; s != nil {
		fmt.Printf("        idle: %d writes; restarted: %d writes to API servers, %d to the registry, %d changed conditions\n",
			s.IdleWrites, s.Writes, s.RegistryWrites, s.ConditionChanges)
	}
}
