package peer

import (
	"context"
	"net/http/httptrace"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/tracker/wire"
)

// sendReport sends a report to the tracker, and lets the checkup learn from the result.
func (p *Peer) sendReport(ctx context.Context, report wire.Progress) error {
	report.Sender = wire.Sender{Run: p.runID, Addr: p.cfg.Swarm.Addr(), Zone: p.cfg.Zone}
	if p.cfg.Zone == "" && p.cfg.DefaultZone != nil {
		report.Sender.Zone = p.cfg.DefaultZone()
	}
	var tracker atomic.Value
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(got httptrace.GotConnInfo) { tracker.Store(got.Conn.RemoteAddr().String()) },
	})
	e := nodereport.Exchange{Sent: time.Now()}
	e.Reply, e.Err = p.cfg.Tracker.ReportNode(ctx, report)
	e.Received = time.Now()
	e.Tracker, _ = tracker.Load().(string)
	if p.checkup.NoteReport(e) {
		p.reportSoon()
	}
	return e.Err
}

// keepCheckingSetup tries the node's neighbour, and logs the faults of the node's setup, until ctx ends.
func (p *Peer) keepCheckingSetup(ctx context.Context) error {
	for retry.SleepAbout(ctx, nodereport.CheckupEvery) {
		changed := p.checkup.ProbeNeighbour(ctx, time.Now())
		if ctx.Err() != nil {
			break // the probe was cut short
		}
		if changed {
			p.reportSoon()
		}
		p.checkup.LogChanges(p.checkup.AddFromTracker(p.nodeProblems()))
	}
	return ctx.Err()
}

// nodeProblems returns the problems that concern the node itself, and that it has found itself.
func (p *Peer) nodeProblems() (all []wire.Problem) {
	if p.cfg.Problems != nil {
		all = slices.Clone(p.cfg.Problems())
	}
	var mirrorDates string
	for _, t := range p.allTasks() {
		t.mu.Lock()
		err := t.err
		t.mu.Unlock()
		mirrorDates = max(mirrorDates, nodereport.CertificateDates(err, time.Now())) // the same one in any order
	}
	return p.checkup.Add(all, mirrorDates)
}
