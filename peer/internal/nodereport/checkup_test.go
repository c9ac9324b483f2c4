package nodereport

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/tracker/wire"
)

// link is a Prober whose probes all have the same result, unless long ones have their own.
type link struct {
	reach.Cause
	long reach.Cause
}

func (*link) TakeTurn(time.Time) bool                             { return true }
func (l *link) Probe(context.Context, string, string) reach.Cause { return l.Cause }

func (l *link) ProbeLong(context.Context, string, string) reach.Cause { return cmp.Or(l.long, l.Cause) }

func textOf(problems []wire.Problem) (text string) {
	for _, p := range problems {
		text += p.Reason + ": " + p.Message + "\n"
	}
	return text
}

func TestNeighbourOfTheTracker(t *testing.T) {
	for _, tt := range []struct {
		name    string
		history string // r = it has reported, and the probe fails; s = it is silent; . = the probe succeeds; x = it is gone
		shown   bool
	}{
		{"lost packets", "rrr", true},
		{"lost packets, and rare reports", "rssrssrs", true},
		{"a dead node that the tracker still names", ".rrssssssssssssssssssssssss", false},
		{"a restart", ".rss.", false},
		{"the network was repaired", "rrr.", false},
		{"the node was removed", "rrrx", false},
	} {
		l := &link{}
		c := Checkup{Listen: "10.0.0.1:7072", Prober: l}
		now := time.Now()
		n := wire.Neighbour{Node: "cluster/one/n2", Addr: "10.0.0.2:7072"}
		for _, step := range tt.history {
			now, l.Kind = now.Add(10*time.Second), reach.LargePacketsLost
			switch step {
			case 'r':
				n.ReportedAt = now
			case '.':
				n.ReportedAt, l.Kind = now, 0
			case 'x':
				n = wire.Neighbour{}
			}
			c.NoteReport(Exchange{Reply: wire.ProgressReply{Neighbour: n}})
			c.ProbeNeighbour(t.Context(), now)
		}
		got := textOf(c.Add(nil, ""))
		isRight := strings.HasPrefix(got, "PeersUnreachable: cannot reach port 7072/TCP of n2 (10.0.0.2:7072)") && strings.Contains(got, "MTU")
		if isRight != tt.shown || (got != "") != tt.shown {
			t.Errorf("%s: %q", tt.name, got)
		}
	}
}

func TestFirewallThatLetsConnectionsOpen(t *testing.T) {
	cut, silent := reach.Cause{Kind: reach.Cut}, reach.Cause{Kind: reach.NoData}
	for _, tt := range []struct {
		name   string
		link   link
		probes int // one every ten seconds
		want   string
	}{
		{"resets", link{Cause: cut}, 3, "then reset or closed: let TCP 7072 pass"},
		{"resets after more data", link{long: cut}, 3, "then reset or closed"},
		{"silence", link{Cause: silent}, 13, "no data moves"},
		{"a node that restarts", link{Cause: cut}, 2, ""},
		{"a node that is busy for a while", link{Cause: silent}, 12, ""},
	} {
		c := Checkup{Listen: "10.0.0.1:7072", Prober: &tt.link}
		now := time.Now()
		probe := func() {
			now = now.Add(10 * time.Second)
			n := wire.Neighbour{Node: "n2", Addr: "10.0.0.2:7072", ReportedAt: now}
			c.NoteReport(Exchange{Reply: wire.ProgressReply{Neighbour: n}})
			c.ProbeNeighbour(t.Context(), now)
		}
		for range tt.probes {
			probe()
		}
		if got := textOf(c.Add(nil, "")); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: %q", tt.name, got)
		}
		tt.link = link{}
		if probe(); len(c.Add(nil, "")) > 0 {
			t.Errorf("%s: the problem outlasts its cause", tt.name)
		}
	}
}

func TestProblemsOfSetup(t *testing.T) {
	now := time.Now()
	early := x509.CertificateInvalidError{Reason: x509.Expired, Cert: &x509.Certificate{NotBefore: now.Add(6 * time.Hour)}}
	twins := []wire.Problem{{Reason: wire.ProblemDuplicateName, Message: "two"}}
	const elsewhere = "192.0.2.1:7070" // only compared with the addresses of this machine
	for _, tt := range []struct {
		name     string
		exchange Exchange
		want     string
	}{
		{"a region on one machine", Exchange{Tracker: "127.0.0.1:7070"}, ""},
		{"the tracker is down", Exchange{Err: errors.New("refused")}, ""},
		{"the tracker is elsewhere", Exchange{Tracker: elsewhere}, wire.ProblemListenAddress},
		{"a neighbour is elsewhere", Exchange{Reply: wire.ProgressReply{Neighbour: wire.Neighbour{Addr: elsewhere}}}, wire.ProblemListenAddress},
		{"the tracker's certificate is not valid yet", Exchange{Err: early}, wire.ProblemWrongClock},
		{"the tracker has another time", Exchange{Reply: wire.ProgressReply{Now: now.Add(time.Hour)}}, wire.ProblemWrongClock},
		{"two peers have one name", Exchange{Reply: wire.ProgressReply{Problems: twins}}, wire.ProblemDuplicateName},
	} {
		var log strings.Builder
		c := Checkup{Listen: "127.0.0.1:7072", Log: slog.New(slog.NewTextHandler(&log, nil))}
		tt.exchange.Sent, tt.exchange.Received = now, now
		for _, e := range []Exchange{tt.exchange, tt.exchange, {}} {
			c.NoteReport(e)
			c.LogChanges(c.AddFromTracker(c.Add(nil, "")))
		}
		begun, ended := strings.Count(log.String(), `problem" reason=`+tt.want), strings.Count(log.String(), `ended" reason=`+tt.want)
		if want := min(len(tt.want), 1); begun != want || ended != want {
			t.Errorf("%s: the log has %s", tt.name, &log)
		}
	}
}
