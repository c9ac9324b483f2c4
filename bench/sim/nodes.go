package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// node is a machine that wants the model.
type node struct {
	id            int32
	name, addr    string
	zone, rack    string
	epoch         string // in the last reply of the tracker
	host          *host
	sessions      []int32
	next          int    // number of the next layer
	left          int    // number of incomplete layers
	joined        moment // when the node learned about the model
	finished      moment // 0 until then
	isReplacement bool   // it replaces a lost node
	slow          bool
	budget        ranges.Budget
}

// firstNode is the number of the first node that wants the model. The registry and the mirror have the numbers before it.
const firstNode = 2

// replaceAfter is how long after the loss of a node a new machine replaces it.
const replaceAfter = 5 * time.Second

// informTime is how long the tracker needs to answer the long polls of all nodes.
const informTime = 20 * time.Millisecond

// addNode adds the i-th machine. Nodes with similar numbers are in the same rack, and racks with similar numbers in the same zone.
func (sim *simulation) addNode(rate float64, i int) *node {
	id := int32(len(sim.nodes))
	racks := max(sim.cfg.Racks, 1)
	rack := i % sim.cfg.Nodes * racks / sim.cfg.Nodes
	z := rack * len(sim.zones) / racks
	h := &host{id: id, zone: int32(z), up: rate, down: stage{rate: rate}, cost: 1, cpu: sim.cpu, alive: true}
	if h.cpu == nil {
		h.cpu = &stage{rate: sim.cfg.CPURate}
	}
	n := &node{
		id: id, name: fmt.Sprintf("node-%d", id), addr: fmt.Sprintf("10.%d.%d.%d:7072", id>>16, id>>8&255, id&255),
		zone: fmt.Sprintf("zone-%d", z), rack: fmt.Sprintf("rack-%d", rack), host: h, left: sim.cfg.Layers,
	}
	sim.nodes, sim.hosts = append(sim.nodes, n), append(sim.hosts, h)
	sim.byName[n.name] = id
	return n
}

// scheduleLosses chooses which nodes die, and when. A new node replaces every second one, in the same rack.
func (sim *simulation) scheduleLosses() {
	count := int(sim.cfg.Lost*float64(sim.cfg.Nodes) + 0.5)
	for i, k := range sim.random.Perm(sim.cfg.Nodes)[:count] {
		at := moment(float64(sim.cfg.LostWithin) * (0.05 + 0.9*sim.random.Float64()))
		sim.schedule(at, event{kind: nodeDies, a: int32(k + firstNode)})
		if i%2 == 0 {
			n := sim.addNode(sim.cfg.Rate, k)
			n.isReplacement = true
			sim.schedule(at+replaceAfter, event{kind: nodeJoins, a: n.id})
		}
	}
}

// scheduleLayers lets n begin as many layers as it may fetch at once.
func (sim *simulation) scheduleLayers(n *node) {
	limit := cmp.Or(sim.cfg.Parallel, n.budget.Layers(sim.clock()))
	sim.mostLayers = max(sim.mostLayers, limit)
	for done := sim.cfg.Layers - n.left; n.next < len(sim.layers) && n.next-done < limit && n.host.alive; n.next++ {
		sim.schedule(sim.now+sim.cfg.Start, event{kind: layerBegins, a: n.id, b: int32(n.next)})
	}
}

func (sim *simulation) beginLayer(n *node, l *layer) {
	if !n.host.alive {
		return
	}
	n.budget.CountLayers(1)
	sim.announce(sim.join(n, l))
}

// finishLayer is called when a node has all pieces of a layer.
func (sim *simulation) finishLayer(s *session) {
	s.layer.done = append(s.layer.done, sim.now)
	s.forget()
	sim.closeCompletePeers(s)
	n := s.node
	if n.left--; n.left == 0 {
		n.finished = sim.now
		sim.waiting--
	}
	n.budget.CountLayers(-1)
	sim.scheduleLayers(n)
	s.coordinator.ended = true
	sim.announce(s)
}

// killNode ends a node. Its operating system closes the connections.
func (sim *simulation) killNode(n *node) {
	if n.finished == 0 {
		sim.waiting--
	}
	sim.lost++
	n.host.alive = false
	n.host.ring = nil
	for _, id := range n.sessions {
		sim.closeAll(sim.sessions[id])
	}
}
