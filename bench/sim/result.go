package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/shoal-project/shoal/tracker/lease"
)

// result is the result of a simulation. Copies are transferred bytes divided by the size of the model.
type result struct {
	Nodes int   `json:"nodes"`
	Bytes int64 `json:"bytes"` // size of the model
	// Ratio is the duration until the last of the initial nodes had the simulated layers, divided by the ideal duration. Nodes
	// that died do not count. For the whole model, the ratio is lower, because the start and the end matter less.
	Ratio        float64 `json:"ratio"`
	MirrorCopies float64 `json:"origin_copies"` // sent by the mirror
	ImportCopies float64 `json:"import_copies"` // sent to other zones
	calibration

	SimulatedBytes int64 `json:"simulated_bytes"`
	// WholeRatio is an estimate for all layers: the duration of the last node, plus the duration of a layer in the second half
	// of the simulation for each layer that was not simulated. 0 means that too few layers were simulated.
	WholeRatio float64 `json:"whole_ratio,omitempty"`
	// ReplacementRatio is the Ratio of the nodes that replaced lost ones, from when they started.
	ReplacementRatio float64 `json:"replacement_ratio"`
	BoundS           float64 `json:"bound_s"`
	FirstS           float64 `json:"first_s"`
	MedianS          float64 `json:"median_s"`
	LastS            float64 `json:"last_s"`
	DuplicateRatio   float64 `json:"duplicate_ratio"`
	LostNodes        int     `json:"lost_nodes"`
	Replaced         int     `json:"replaced_nodes"`

	Messages      int     `json:"tracker_messages"`
	MessagesS     float64 `json:"tracker_messages_per_s"`
	MessagesPeak  int     `json:"tracker_messages_per_s_max"`
	MessageBytes  int64   `json:"tracker_bytes_per_message"`
	TrackerCPU    float64 `json:"tracker_cpu_cores"` // CPU seconds per second in the handler
	TrackerPeak   float64 `json:"tracker_cpu_cores_max"`
	MessageMicros float64 `json:"tracker_cpu_us_per_message"`
	// IdleMessages is how many announces per second the tracker gets when all nodes have all layers.
	IdleMessages float64 `json:"tracker_idle_messages_per_s"`
	Leases       leases  `json:"leases"`

	Layers     int     `json:"layers"`
	PieceBytes int64   `json:"piece_bytes"`
	Unit       string  `json:"unit"` // what a peer sends in one event: "block" or "piece"
	Rate       string  `json:"rate"`
	Seed       uint64  `json:"seed"`
	Events     uint64  `json:"events"`
	WallS      float64 `json:"wall_s"`
}

// leases contains the counts of all swarms together.
type leases struct {
	First    int `json:"granted"`
	Imports  int `json:"imports"`
	Repeated int `json:"seconds"`
	Rescues  int `json:"rescues"`
	Lapsed   int `json:"lapsed"`
	Dropped  int `json:"dropped"`
	Lost     int `json:"lost"`
}

// times returns how long the live nodes needed, sorted: either the initial nodes, or those that replaced lost ones.
func (sim *simulation) times(replacements bool) []time.Duration {
	var all []time.Duration
	for _, n := range sim.nodes[firstNode:] {
		if n.host.alive && n.finished > 0 && n.isReplacement == replacements && !n.slow {
			all = append(all, n.finished-n.joined)
		}
	}
	slices.Sort(all)
	return all
}

// ratio returns the duration of the slowest node divided by the ideal duration, or 0 if there are no nodes.
func (sim *simulation) ratio(replacements bool) float64 {
	all := sim.times(replacements)
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].Seconds() / sim.bound().Seconds()
}

// copies returns how many copies of the layers the mirror sent.
func (sim *simulation) copies() float64 {
	return float64(sim.mirror.host.sent) / float64(sim.cfg.LayerBytes*int64(sim.cfg.Layers))
}

// wholeRatio estimates the ratio for a model with more layers. See result.WholeRatio.
func (sim *simulation) wholeRatio(layers int) float64 {
	played := len(sim.layers)
	all := sim.times(false)
	last := all[len(all)-1].Seconds()
	switch {
	case layers <= played:
		return last / sim.bound().Seconds()
	case played < 2*sim.mostLayers: // all simulated layers end at the same time
		return 0
	}
	// The time at which the median node had a layer. The last node may have replaced a lost one.
	at := func(i int) float64 { done := sim.layers[i].done; return done[len(done)/2].Seconds() }
	half := played / 2
	each := (at(played-1) - at(half-1)) / float64(played-half)
	bound := sim.bound().Seconds() / float64(played)
	return (last + each*float64(layers-played)) / (bound * float64(layers))
}

// result returns the result of the simulation.
func (sim *simulation) result(wholeLayers int) (result, error) {
	times := sim.times(false)
	body := sim.received + sim.wasted + sim.mirror.host.sent
	seconds := sim.now.Seconds()
	r := result{
		Nodes: sim.cfg.Nodes, Bytes: sim.cfg.LayerBytes * int64(wholeLayers),
		Ratio: sim.ratio(false), ReplacementRatio: sim.ratio(true), WholeRatio: sim.wholeRatio(wholeLayers), MirrorCopies: sim.copies(), ImportCopies: float64(sim.imported) / float64(sim.cfg.LayerBytes*int64(sim.cfg.Layers)),
		SimulatedBytes: sim.cfg.LayerBytes * int64(sim.cfg.Layers),
		BoundS:         sim.bound().Seconds(),
		FirstS:         times[0].Seconds(), MedianS: times[len(times)/2].Seconds(), LastS: times[len(times)-1].Seconds(),
		DuplicateRatio: float64(sim.wasted) / float64(max(body, 1)),
		LostNodes:      sim.lost,
		Messages:       sim.tracker.messages, MessagesS: float64(sim.tracker.messages) / seconds,
		MessagesPeak:  slices.Max(sim.load.messages),
		MessageBytes:  sim.tracker.bytes / int64(sim.tracker.messages),
		TrackerCPU:    sim.tracker.cpu.Seconds() / seconds,
		TrackerPeak:   slices.Max(sim.load.cpu).Seconds(),
		MessageMicros: float64(sim.tracker.cpu.Microseconds()) / float64(sim.tracker.messages),
		IdleMessages:  float64(sim.cfg.Nodes*wholeLayers) / lease.DefaultConfig().IdleInterval.Seconds(),
		Layers:        sim.cfg.Layers, PieceBytes: sim.layers[0].length, Unit: "block", Seed: sim.cfg.Seed, Events: sim.queue.seq,
	}
	if sim.cfg.Coarse {
		r.Unit = "piece"
	}
	for _, n := range sim.nodes[firstNode:] {
		if n.isReplacement {
			r.Replaced++
		}
	}
	swarms, err := sim.tracker.swarms()
	for _, s := range swarms {
		r.Leases.First += s.First
		r.Leases.Imports += s.Imports
		r.Leases.Repeated += s.Repeated
		r.Leases.Rescues += s.Rescues
		r.Leases.Lapsed += s.Lapsed
		r.Leases.Dropped += s.Dropped
		r.Leases.Lost += s.Lost
	}
	return r, err
}

// compare prints the measured runs and their simulations.
func compare(out io.Writer, all []comparison) error {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "NODES\tRATE\tRATIO MEASURED\tSIMULATED\tERROR\tCOPIES MEASURED\tSIMULATED\tERROR\tWITHIN 10 %\t")
	for _, c := range all {
		fmt.Fprintf(t, "%d\t%s\t%.3f\t%.3f\t%+.1f %%\t%.3f\t%.3f\t%+.1f %%\t%v\t\n", c.Nodes, c.Rate,
			c.MeasuredRatio, c.SimulatedRatio, 100*c.RatioError,
			c.MeasuredCopies, c.SimulatedCopies, 100*c.CopiesError, c.Within)
	}
	return t.Flush()
}
