package main

import (
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// coordinator is the state of a session towards the tracker, like the type of the same name in package swarm.
type coordinator struct {
	timer       int32 // number of the current timer; events of earlier ones are ignored
	waiting     bool  // a report has no reply yet
	ended       bool  // a lease or the layer ended in between
	mirror      []*openLease
	imports     []*openLease
	askedAt     moment
	body        wire.Announce
	reply       wire.AnnounceReply
	interval    time.Duration
	near        []int32                  // peers in the last reply that contained any
	activity    map[int32]swarm.Activity // of the peers in near
	known       []int32                  // all known peers
	reconnectAt moment                   // when to connect to known peers again
	dialled     []int32                  // peers that the session tried to connect to since the last reconnect, and those that are connected
}

// leasesLike returns the list of open leases of the same kind as l.
func (co *coordinator) leasesLike(l wire.Lease) *[]*openLease {
	if l.From != "" {
		return &co.imports
	}
	return &co.mirror
}

// announce sends the report of a session to the tracker.
func (sim *simulation) announce(s *session) {
	co := &s.coordinator
	if s.left || co.waiting {
		return
	}
	co.waiting, co.ended, co.askedAt = true, false, sim.now
	co.timer++
	a := wire.Announce{Node: s.node.name, Addr: s.node.addr, Zone: s.node.zone, Rack: s.node.rack, Size: s.layer.size, Epoch: s.node.epoch, Run: 1}
	if a.Complete = s.complete(); !a.Complete {
		a.Want, a.WantImports = swarm.MaxLeases-len(co.mirror), swarm.MaxLeases-len(co.imports)
		for _, l := range slices.Concat(co.mirror, co.imports) {
			a.Open = append(a.Open, l.pieces...)
		}
		a.Run = s.node.budget.Leases(ranges.Mirror, s.layer.length, sim.clock()).Run
		a.ImportRun = s.node.budget.Leases(ranges.Zones, s.layer.length, sim.clock()).Run
		a.Have = s.have.bitfield(s.layer.pieces)
		a.Stuck = sim.stuck(s)
		a.Doubts = sim.silentPeers(s)
		sim.requestInCrowd(s) // neighbours may no longer be busy
	}
	co.body = a
	sim.schedule(sim.now+sim.cfg.Latency+sim.cpuDelay(s.node.host), event{kind: announceArrives, a: s.id})
}

// trackerReceives calls the tracker when a report has arrived there.
func (sim *simulation) trackerReceives(s *session) (err error) {
	if s.left {
		return nil
	}
	before := sim.tracker.cpu
	if s.coordinator.reply, err = sim.tracker.announce(s.layer.path, s.coordinator.body); err != nil {
		return err
	}
	sim.load.add(sim.now, sim.tracker.cpu-before)
	sim.schedule(sim.now+sim.cfg.Latency+sim.cpuDelay(s.node.host), event{kind: replyArrives, a: s.id})
	return nil
}

// receiveReply handles the reply of the tracker.
func (sim *simulation) receiveReply(s *session) {
	co := &s.coordinator
	if s.left {
		return
	}
	co.waiting = false
	reply := co.reply
	s.node.epoch = reply.Epoch
	co.interval = reply.Interval()
	sim.connectPeers(s, reply.Peers)
	s.node.budget.NoteRoundTrip(sim.now - co.askedAt)
	sim.scheduleLayers(s.node)
	for _, l := range reply.Leases {
		open := &openLease{isRun: l.More > 0}
		for p := l.Piece; p <= l.Piece+l.More && !s.complete(); p++ {
			if s.states[p].flags&(isHeld|isLeased) == 0 {
				open.pieces = append(open.pieces, p)
			}
		}
		if like := co.leasesLike(l); len(open.pieces) > 0 && len(*like) < swarm.MaxLeases {
			*like = append(*like, open)
			sim.beginLease(s, l, open)
		}
	}
	if co.ended {
		sim.announce(s)
		return
	}
	wait := co.interval
	if !s.complete() && len(co.mirror)+len(co.imports) < 2*swarm.MaxLeases && reply.RetryMS > 0 {
		wait = min(wait, max(swarm.MinRetry, reply.Retry()))
	}
	sim.schedule(sim.now+wait, event{kind: announceDue, a: s.id, b: co.timer})
}

// connectPeers connects to known peers, like the method of the same name in package swarm.
func (sim *simulation) connectPeers(s *session, peers []wire.Peer) {
	co := &s.coordinator
	if len(peers) > 0 {
		near := make([]int32, 0, len(peers))
		activity := make(map[int32]swarm.Activity, len(peers))
		for _, p := range peers {
			id := sim.byName[p.Node]
			near = append(near, id)
			a, known := co.activity[id]
			if !known {
				a = swarm.NewActivity(sim.clock())
			}
			activity[id] = a
			if !slices.Contains(co.known, id) {
				co.known = append(co.known, id)
			}
		}
		co.near, co.activity = near, activity
	}
	again := sim.now >= co.reconnectAt
	if !again && len(peers) == 0 {
		return
	}
	linked := map[int32]bool{}
	for _, l := range s.links {
		linked[l.peer.node.id] = true
	}
	if again {
		co.reconnectAt = sim.now + swarm.ReconnectInterval
		co.dialled = slices.DeleteFunc(co.dialled, func(id int32) bool { return !linked[id] })
	}
	if s.complete() {
		return // connections that complete nodes open are not simulated: incomplete nodes connect to them
	}
	known := slices.Clone(co.known)
	sim.random.Shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
	for _, id := range known {
		if len(co.dialled) >= swarm.MaxDialled || linked[id] || slices.Contains(co.dialled, id) {
			continue
		}
		co.dialled = append(co.dialled, id)
		if other := s.layer.sessionOf(sim, id); other != nil {
			wait := 3*sim.cfg.Latency + sim.cpuDelay(s.node.host) + moment(sim.random.Int64N(int64(dialTime)))
			sim.schedule(sim.now+wait, event{kind: peersConnect, a: s.id, b: other.id})
		}
	}
}

// dialTime is the range over which the durations of new connections vary. A TLS handshake needs some milliseconds of CPU on both
// sides, and the library dials 25 peers at the same time.
const dialTime = 20 * time.Millisecond

// stuck returns what offers.stuck in package swarm would return.
func (sim *simulation) stuck(s *session) []int {
	var out []int
	for p, since := range s.orphans {
		if s.states[p].avail == 0 && sim.now-since > s.node.budget.Patience(swarm.OrphanAfter, sim.clock()) {
			out = append(out, p)
		}
	}
	slices.Sort(out)
	out = out[:min(len(out), swarm.MaxStuck)]
	silent := sim.now-s.lastProgress > swarm.SilentAfter
	if !silent && s.lastRequested <= swarm.OvertakenAfter {
		return out
	}
	for p := range s.wanted.all() {
		requested := s.requestedAt[p]
		late := silent && sim.now-s.wantedAt[p] > swarm.SilentAfter || requested > 0 && s.lastRequested-requested > swarm.OvertakenAfter
		if late && len(out) < swarm.MaxStuck {
			out = append(out, p)
		}
	}
	return out
}

// silentPeers returns what the method of that name in package swarm would return.
func (sim *simulation) silentPeers(s *session) []string {
	co := &s.coordinator
	for _, l := range s.links {
		who := l.peer.node.id
		if last, near := co.activity[who]; near {
			co.activity[who] = last.Latest(l.out.activity)
		}
	}
	var out []string
	for _, id := range co.near {
		if co.activity[id].IsDoubtful(sim.clock()) {
			out = append(out, sim.nodes[id].name)
		}
	}
	return out
}
