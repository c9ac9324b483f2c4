// Command sim simulates the distribution of a large model to thousands of nodes, in virtual time.
//
// The tracker is the real one (package tracker), called without a network. Nodes and links are simulated: what
// swarm.Session does, and how the torrent library chooses pieces. Before each simulation, the program simulates runs that
// bench/fanout has measured, and prints how much the results differ.
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"
)

type flags struct {
	nodes, zones, racks int
	bytes               string
	layers, played      int
	rate                string
	mirrorRate          string
	registryRate        string
	zoneRate            string
	latency             time.Duration
	cores, cpu          float64
	every               time.Duration
	slow                int
	lost                float64
	blocks              bool
	calibrate           bool
	measured            string
	seed                uint64
}

func main() {
	if err := command(os.Stdout, os.Stderr).Execute(); err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

const long = `Simulate the distribution of a model in virtual time. The last line of stdout is a JSON object.

The tracker is the real one. So is the arithmetic of leases and ranges. Nodes, links and the torrent
library are simulated. Each link divides its
rate evenly among the connections that have something to send. A connection whose receiver is busy
misses its turn.

Only the first layers of a large model are simulated (--played), on all nodes. A node fetches a few
layers at the same time, and each layer has its own swarm, so the other layers would show the same.
"ratio" and "origin_copies" describe the simulated layers. The start and the end matter less in the
whole model, for which "whole_ratio" is an estimate. Lost nodes die while the simulated layers are
distributed. A new node without any layer replaces every second one. "replacement_ratio" is the ratio of
the slowest of these nodes, from when it started.

Not simulated: the time in which the library holds its lock, the limits of one connection and of one file,
Pods that wait, reads from an idle mirror and their tries, slow start and packet loss of TCP,
disks, machines that disappear without closing their connections, requests that move to another
peer, connections between complete nodes, and a tracker that is too busy to answer at once.`

func command(out, progress io.Writer) *cobra.Command {
	var f flags
	c := &cobra.Command{
		Use: "sim", Short: "Simulate the distribution of a model to a thousand nodes", Long: long,
		Example: `  sim                                        1000 nodes, 1 TB, 5 % of the nodes die
  sim --calibrate                            only compare with the measurements of bench/fanout
  sim --nodes 100 --bytes 70GB --layers 15 --played 15 --rate 25gbit --lost 0`,
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(*cobra.Command, []string) error { return play(f, out, progress) },
	}
	fl := c.Flags()
	fl.IntVar(&f.nodes, "nodes", 1000, "number of nodes; all start together without any layer")
	fl.StringVar(&f.bytes, "bytes", "1TB", "size of the model")
	fl.IntVar(&f.layers, "layers", 200, "number of layers of the model, all of the same size")
	fl.IntVar(&f.played, "played", 12, "number of layers that are simulated")
	fl.StringVar(&f.rate, "rate", "10gbit", "rate of the link of each node in each direction, with headers")
	fl.StringVar(&f.mirrorRate, "mirror-rate", "", "rate of the link of the mirror (default: --rate)")
	fl.StringVar(&f.registryRate, "registry-rate", "", "rate at which the mirror reads from the registry (default: --rate)")
	fl.StringVar(&f.zoneRate, "zone-rate", "", "rate of the link of each zone to the other zones in each direction (default: no limit)")
	fl.IntVar(&f.zones, "zones", 3, "number of zones; the mirror is in the first one")
	fl.IntVar(&f.racks, "racks", 50, "number of racks in all zones; the tracker prefers peers in the same rack")
	fl.DurationVar(&f.latency, "latency", 200*time.Microsecond, "time that a message needs between two hosts in one direction")
	fl.Float64Var(&f.cores, "cores", 16, "CPUs of a node that Shoal may use")
	fl.Float64Var(&f.cpu, "cpu", 4, "CPU seconds to receive, verify and pass on a GiB, as make bench-fast measures them")
	fl.Float64Var(&f.lost, "lost", 0.05, "share of the nodes that die during the simulation")
	fl.DurationVar(&f.every, "every", 0, "time between the starts of two nodes (default: all start together)")
	fl.IntVar(&f.slow, "slow", 0, "number of additional nodes with a quarter of the rate, which do not count in the result")
	fl.BoolVar(&f.blocks, "blocks", false, "peers send blocks, like the library, instead of whole pieces; this needs eight times as many events")
	fl.BoolVar(&f.calibrate, "calibrate", false, "only compare with the measured runs, and simulate nothing else")
	fl.StringVar(&f.measured, "measured", "", "file with output of bench/fanout to compare with (default: built-in measurements)")
	fl.Uint64Var(&f.seed, "seed", 1, "seed; the same seed gives the same result")
	return c
}

// headerFactor is the share of headers. In bench/fanout, one node alone needs 1.01 times size/rate, with an MTU of 9000.
const headerFactor = 1.01

// switchQueue is how much a port of a switch queues before TCP slows down.
const switchQueue = 5 * time.Millisecond

func (f flags) config() (cfg config, err error) {
	size, err := units.FromHumanSize(f.bytes)
	if err != nil {
		return cfg, fmt.Errorf("bytes: %w", err)
	}
	switch {
	case f.nodes < 1 || f.nodes > 50_000:
		return cfg, errors.New("nodes: want 1 to 50000")
	case f.layers < 1 || size < int64(f.layers):
		return cfg, errors.New("layers: want at least one, of at least one byte")
	case f.lost < 0 || f.lost >= 1:
		return cfg, errors.New("lost: want a share of the nodes, 0 to less than 1")
	case f.cores <= 0 || f.cpu <= 0:
		return cfg, errors.New("cores and cpu have to be more than 0")
	}
	cfg = config{
		Nodes: f.nodes, Zones: f.zones, Racks: f.racks,
		Layers: max(1, min(f.played, f.layers)), LayerBytes: size / int64(f.layers), Coarse: !f.blocks,
		Latency: f.latency, Window: switchQueue, Start: startTime,
		CPURate: f.cores * units.GiB / f.cpu, MirrorCost: 1, Every: f.every, Slow: f.slow, Lost: f.lost, Seed: f.seed,
	}
	for _, r := range []struct {
		into *float64
		text string
	}{
		{&cfg.Rate, f.rate},
		{&cfg.MirrorRate, cmp.Or(f.mirrorRate, f.rate)},
		{&cfg.RegistryRate, cmp.Or(f.registryRate, f.rate)},
		{&cfg.ZoneRate, f.zoneRate},
	} {
		if r.text == "" {
			continue
		}
		if *r.into, err = bodyRate(r.text); err != nil {
			return cfg, err
		}
	}
	cfg.LostWithin = duration(cfg.LayerBytes*int64(cfg.Layers), cfg.Rate)
	return cfg, nil
}

// bodyRate returns how many bytes per second, without headers, a link with the given rate transfers.
func bodyRate(text string) (float64, error) {
	for _, u := range []struct {
		unit string
		bits float64
	}{{"kbit", 1e3}, {"mbit", 1e6}, {"gbit", 1e9}} {
		var n float64
		if _, err := fmt.Sscanf(text, "%g"+u.unit, &n); err == nil && n > 0 {
			return n * u.bits / 8 / headerFactor, nil
		}
	}
	return 0, fmt.Errorf("rate %q: want kbit, mbit or gbit, such as 10gbit", text)
}

func play(f flags, out, progress io.Writer) error {
	cfg, err := f.config()
	if err != nil {
		return err
	}
	lines, err := readMeasured(f.measured)
	if err != nil {
		return err
	}
	trust, err := calibrate(lines, f.seed)
	if err != nil {
		return err
	}
	if err := compare(out, trust.Calibration); err != nil {
		return err
	}
	if f.calibrate {
		return json.NewEncoder(out).Encode(trust)
	}
	r, err := playLarge(f, cfg, progress)
	if err != nil {
		return err
	}
	r.calibration = trust
	var whole string
	if r.WholeRatio > 0 {
		whole = fmt.Sprintf("whole %.3f, ", r.WholeRatio)
	}
	fmt.Fprintf(out, "\n%d of %d layers of %s in pieces of %s, %d nodes at %s, %d lost: ratio %.3f (%sreplacements %.3f), copies %.3f; tracker %.0f messages/s, %.2f cores\n",
		r.Layers, f.layers, units.HumanSize(float64(cfg.LayerBytes)), units.BytesSize(float64(r.PieceBytes)), r.Nodes, r.Rate, r.LostNodes,
		r.Ratio, whole, r.ReplacementRatio, r.MirrorCopies, r.MessagesS, r.TrackerCPU)
	return json.NewEncoder(out).Encode(r)
}

func playLarge(f flags, cfg config, progress io.Writer) (r result, err error) {
	begin := time.Now()
	sim, err := newSimulation(cfg)
	if err != nil {
		return r, err
	}
	sim.report = func(now moment, done float64) {
		fmt.Fprintf(progress, "\r%5.1f %% of the bytes at %7.1f s, %d nodes incomplete, %.0f s of real time  ",
			100*done, now.Seconds(), sim.waiting, time.Since(begin).Seconds())
	}
	err = sim.run()
	fmt.Fprintln(progress)
	if err != nil {
		return r, err
	}
	if r, err = sim.result(f.layers); err != nil {
		return r, err
	}
	r.Rate, r.WallS = f.rate, time.Since(begin).Seconds()
	return r, nil
}
