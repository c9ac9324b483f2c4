package nodereport

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/tracker/wire"
)

// CheckupEvery is how often Checkup.ProbeNeighbour and Checkup.LogChanges should be called.
const CheckupEvery = 3 * time.Second

// longProbeEvery is how often the neighbour gets a long probe. It is in the same zone, where traffic is usually free.
const longProbeEvery = 10 * time.Minute

// Prober tries other nodes. See reach.Prober.
type Prober interface {
	TakeTurn(now time.Time) bool
	Probe(ctx context.Context, name, addr string) reach.Cause
	ProbeLong(ctx context.Context, name, addr string) reach.Cause
}

// Checkup finds faults in the setup of a node: a neighbour that it cannot reach, a useless address, a wrong clock, and
// another peer with its name. Without it, they would only show in the load of the mirror, or as failed connections.
type Checkup struct {
	// Listen is the IP:port at which the node exchanges pieces. All three fields are required.
	Listen string
	Prober Prober
	Log    *slog.Logger

	suspects   reach.Suspects
	probed     wire.Neighbour // the last one; only ProbeNeighbour uses it
	probedLong time.Time      // when the last long probe began; the same
	logged     []string       // reasons; only LogChanges uses it

	mu            sync.Mutex
	reply         wire.ProgressReply // the last one
	listen, clock string             // messages
}

// Exchange is one report to the tracker, and its result.
type Exchange struct {
	Sent, Received time.Time
	// Tracker is the IP:port to which the node has connected, or "" if it has not.
	Tracker string
	Reply   wire.ProgressReply
	Err     error
}

// NoteReport learns from a report. It returns true if the next report should follow at once, with other problems.
func (c *Checkup) NoteReport(e Exchange) (changed bool) {
	clock := cmp.Or(reach.ExplainDates(e.Err, "the tracker", e.Received), reach.ExplainClock(e.Reply.Now, e.Sent, e.Received))
	listen := reach.ExplainListen(c.Listen, e.Tracker, e.Reply.Neighbour.Addr)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reply = e.Reply
	if e.Err != nil {
		c.clock = clock
		return false
	}
	changed = (listen == "") != (c.listen == "") || (clock == "") != (c.clock == "")
	c.listen, c.clock = listen, clock
	return changed
}

// ProbeNeighbour tries the neighbour that the tracker has named, if that is due. It returns true if a problem has begun
// or ended.
func (c *Checkup) ProbeNeighbour(ctx context.Context, now time.Time) (changed bool) {
	c.mu.Lock()
	n := c.reply.Neighbour
	c.mu.Unlock()
	before := len(c.suspects.Sure())
	key := n.Node + " (" + n.Addr + ")"
	isSuspect := len(c.suspects.KeepOnly(func(other string) bool { return other == key })) > 0
	// Each probe needs a new sign of life. A dead node, which the tracker names for a while, thus fails at most twice.
	isAlive := n.Node != c.probed.Node || !n.ReportedAt.Equal(c.probed.ReportedAt)
	canProbe := n.Addr != "" && isAlive && reach.IsRoutable(c.Listen)
	if canProbe && (isSuspect || c.Prober.TakeTurn(now)) {
		c.probed = n
		probe := c.Prober.Probe
		if isSuspect || now.Sub(c.probedLong) >= longProbeEvery { // a short probe would clear a suspect too early
			probe, c.probedLong = c.Prober.ProbeLong, now
		}
		if cause := probe(ctx, n.Node, n.Addr); cause.Kind == 0 {
			c.suspects.Forget(key)
		} else {
			ports := []string{reach.Port(n.Addr, "TCP")}
			c.suspects.Note(key, reach.Failure{Node: reach.ShortName(key), Ports: ports, Cause: cause, Alive: true}, now)
		}
	}
	return len(c.suspects.Sure()) != before
}

// Add appends the problems of the checkup to known, except for reasons that it has already. mirrorDates says why the
// node refuses the certificate of a mirror, or is "".
func (c *Checkup) Add(known []wire.Problem, mirrorDates string) []wire.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, port, _ := net.SplitHostPort(c.Listen)
	known = addOnce(known, wire.ProblemListenAddress, c.listen)
	known = addOnce(known, wire.ProblemPeersUnreachable, reach.Explain(c.suspects.Sure(), "TCP "+port))
	return addOnce(known, wire.ProblemWrongClock, cmp.Or(c.clock, mirrorDates))
}

// AddFromTracker is like Add, for the problems that the tracker has found. They do not belong into reports.
func (c *Checkup) AddFromTracker(known []wire.Problem) []wire.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.reply.Problems {
		known = addOnce(known, p.Reason, p.Message)
	}
	return known
}

func addOnce(known []wire.Problem, reason, message string) []wire.Problem {
	if message == "" || slices.ContainsFunc(known, func(p wire.Problem) bool { return p.Reason == reason }) {
		return known
	}
	return append(known, wire.Problem{Reason: reason, Message: message})
}

// LogChanges logs the faults of the setup that have begun or ended. problems are all that the node has now.
func (c *Checkup) LogChanges(problems []wire.Problem) {
	ofSetup := []string{
		wire.ProblemListenAddress, wire.ProblemPeersUnreachable, wire.ProblemWrongClock, wire.ProblemCertificate,
		wire.ProblemDuplicateName,
	}
	var current []string
	for _, p := range problems {
		if !slices.Contains(ofSetup, p.Reason) {
			continue
		}
		current = append(current, p.Reason)
		if !slices.Contains(c.logged, p.Reason) {
			c.Log.Warn("the node has a problem", "reason", p.Reason, "problem", p.Message)
		}
	}
	for _, reason := range c.logged {
		if !slices.Contains(current, reason) {
			c.Log.Info("a problem of the node has ended", "reason", reason)
		}
	}
	c.logged = current
}
