package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"time"
)

// config describes a simulation. Rates are in bytes per second in each direction, without headers. 0 means no limit.
type config struct {
	Nodes, Zones, Racks int
	Layers              int
	LayerBytes          int64
	Parallel            int     // layers that a node fetches at the same time (peer.Config.Layers); 0 follows the rate
	Coarse              bool    // peers send whole pieces instead of blocks
	Rate                float64 // of the link of a node
	MirrorRate          float64 // of the link of the mirror
	RegistryRate        float64 // at which the registry sends to the mirror
	ZoneRate            float64 // of the link of each zone to the other zones
	// Latency is the time that a message needs between two hosts in one direction.
	Latency time.Duration
	// Window is how much may be queued on a path before TCP stops sending.
	Window time.Duration
	// Start is the time from when a node learns about a layer until its first announce. It reads the manifest and the hash layer.
	Start time.Duration
	// CPURate is how many bytes per second a machine can receive, verify and pass on.
	CPURate float64
	// OneMachine means that all hosts share one CPU, as in bench/fanout. MirrorCost is how much CPU the mirror needs for a byte,
	// relative to a node.
	OneMachine bool
	MirrorCost float64
	Every      time.Duration // between the starts of two nodes; 0 means that all start together
	Slow       int           // additional nodes with a quarter of the rate, which do not count in the result
	Lost       float64       // share of the nodes that die
	LostWithin time.Duration
	Seed       uint64
}

// zoneLink is the link of a zone to the other zones.
type zoneLink struct{ in, out stage }

// simulation is one simulated distribution.
type simulation struct {
	cfg        config
	now        moment
	random     *rand.Rand
	queue      queue
	tracker    *trackerHost
	nodes      []*node
	byName     map[string]int32
	hosts      []*host
	zones      []zoneLink
	layers     []*layer
	sessions   []*session
	conns      []*conn
	cpu        *stage // the shared CPU, or nil
	registry   *node
	mirror     *node
	chooser    chooser
	mostLayers int // that a node could fetch at once
	waiting    int // live nodes that lack pieces
	lost       int
	received   int64 // bytes from peers
	imported   int64 // part of received: on leases from other zones
	wasted     int64
	load       load
	report     func(now moment, done float64)
}

// load counts the announces in each second of virtual time.
type load struct {
	messages []int
	cpu      []time.Duration
}

// farTooLong is how many times the ideal duration a simulation may take. After that, it will never end.
const farTooLong = 50

func newSimulation(cfg config) (*simulation, error) {
	sim := &simulation{cfg: cfg, random: rand.New(rand.NewPCG(cfg.Seed, 1)), byName: map[string]int32{}, zones: make([]zoneLink, max(cfg.Zones, 1))}
	for i := range sim.zones {
		sim.zones[i].in.rate, sim.zones[i].out.rate = cfg.ZoneRate, cfg.ZoneRate
	}
	if cfg.OneMachine {
		sim.cpu = &stage{rate: cfg.CPURate}
	}
	var err error
	if sim.tracker, err = newTrackerHost(sim, cfg.Seed); err != nil {
		return nil, err
	}
	sim.registry = sim.addNode(cfg.RegistryRate, 0)
	sim.mirror = sim.addNode(cfg.MirrorRate, 0)
	sim.mirror.host.cost = cfg.MirrorCost
	for i := range cfg.Layers {
		sim.layers = append(sim.layers, sim.newLayer(i))
	}
	for i := range cfg.Nodes + cfg.Slow {
		n := sim.addNode(cfg.Rate, i)
		if i >= cfg.Nodes {
			n.slow, n.host.up, n.host.down.rate = true, cfg.Rate/4, cfg.Rate/4
		}
		sim.schedule(moment(i)*cfg.Every+moment(sim.random.Int64N(int64(informTime))), event{kind: nodeJoins, a: n.id})
	}
	sim.scheduleLosses()
	return sim, nil
}

func (sim *simulation) schedule(at moment, e event) {
	e.at = at
	sim.queue.push(e)
}

// cpuDelay returns how long a message waits for the CPU of the machine.
func (sim *simulation) cpuDelay(h *host) moment { return max(0, h.cpu.free-sim.now) }

// bound returns the ideal duration: how long one node alone needs to receive the layers.
func (sim *simulation) bound() time.Duration {
	return duration(sim.cfg.LayerBytes*int64(sim.cfg.Layers), sim.cfg.Rate)
}

// run simulates until every live node has all layers.
func (sim *simulation) run() error {
	runtime.LockOSThread() // for threadTime
	defer runtime.UnlockOSThread()
	if err := sim.tracker.warmUp(sim); err != nil {
		return err
	}
	sim.waiting = len(sim.nodes) - firstNode
	limit := farTooLong*sim.bound() + time.Minute
	for step := 0; sim.waiting > 0; step++ {
		if len(sim.queue.heap) == 0 {
			return errors.New("no event is left, but nodes lack pieces")
		}
		e := sim.queue.pop()
		if sim.now = e.at; sim.now > limit {
			return fmt.Errorf("%d nodes lack pieces after %v, %d times the ideal duration", sim.waiting, sim.now, farTooLong)
		}
		if err := sim.handle(e); err != nil {
			return err
		}
		if step%(1<<20) == 0 && sim.report != nil {
			sim.report(sim.now, sim.progress())
		}
	}
	return nil
}

// progress returns the share of all bytes that have arrived.
func (sim *simulation) progress() float64 {
	total := float64(sim.cfg.LayerBytes) * float64(sim.cfg.Layers) * float64(sim.cfg.Nodes)
	return float64(sim.received+sim.mirror.host.sent) / total
}

func (sim *simulation) handle(e event) error {
	switch e.kind {
	case hostFree:
		sim.sendNext(sim.hosts[e.a])
	case blockArrives:
		sim.receiveBlock(sim.conns[e.a], request{piece: e.b, block: e.block})
	case pieceAnnounced:
		sim.announcePiece(sim.sessions[e.a], int(e.b))
	case announceDue:
		if s := sim.sessions[e.a]; s.coordinator.timer == e.b {
			sim.announce(s)
		}
	case announceArrives:
		return sim.trackerReceives(sim.sessions[e.a])
	case replyArrives:
		sim.receiveReply(sim.sessions[e.a])
	case peersConnect:
		sim.connect(sim.sessions[e.a], sim.sessions[e.b])
	case layerBegins:
		sim.beginLayer(sim.nodes[e.a], sim.layers[e.b])
	case nodeJoins:
		n := sim.nodes[e.a]
		n.joined = sim.now
		sim.scheduleLayers(n)
	case nodeDies:
		sim.killNode(sim.nodes[e.a])
	}
	return nil
}

func (l *load) add(now moment, cpu time.Duration) {
	second := int(max(now, 0) / time.Second)
	for len(l.messages) <= second {
		l.messages, l.cpu = append(l.messages, 0), append(l.cpu, 0)
	}
	l.messages[second]++
	l.cpu[second] += cpu
}
