package tracker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// shownProblems returns the messages that the tracker shows for its only node.
func (r *region) shownProblems() (text string) {
	r.t.Helper()
	all, err := r.client().Progress(wait.Context(r.t))
	if err != nil || len(all) != 1 {
		r.t.Fatal(all, err)
	}
	for _, p := range all[0].Problems {
		text += p.Reason + ": " + p.Message
	}
	return text
}

func TestDuplicateName(t *testing.T) {
	senders := map[rune]wire.Sender{
		'a': {Run: "a", Addr: "10.0.0.1:7072"}, 'b': {Run: "b", Addr: "10.0.0.2:7072"},
		'A': {Run: "again", Addr: "10.0.0.1:7072"},
	}
	for _, tt := range []struct {
		name    string
		history string // who reports; a dot is five seconds
		shown   bool
	}{
		{"two machines", "a.b.a.b.a.b", true},
		{"both are heard of rarely", "ab....ab", true},
		{"one of them has ended", "a.b.a.b.a.b..b..b..b", false},
		{"a restart", "a..a.A..A..A", false},
		{"another address", "a..a.b..b..b", false},
		{"a late report of a replaced Pod", "a..b..ab..b..b", false},
		{"another address, and back again", "a..b..b..A..A..A", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRegion(t, Config{})
			clients := map[rune]*client.Client{'a': r.client(), 'b': r.client(), 'A': r.client()}
			var reply wire.ProgressReply
			var err error
			for _, step := range tt.history {
				if step == '.' {
					r.clock.advance(5 * time.Second)
				} else if reply, err = clients[step].ReportNode(wait.Context(t), wire.Progress{Node: "n1", Sender: senders[step]}); err != nil {
					t.Fatal(err)
				}
			}
			got := r.shownProblems()
			namesBoth := strings.HasPrefix(got, "DuplicateName: the peers at 10.0.0.1:7072 and at 10.0.0.2:7072")
			if namesBoth != tt.shown || (got != "") != tt.shown || (len(reply.Problems) > 0) != tt.shown {
				t.Errorf("the tracker shows %q, and tells the node %v", got, reply.Problems)
			}
		})
	}
}

func TestSendersStayBounded(t *testing.T) {
	var s senders
	now := time.Now()
	for i := range 100 {
		s.note(nodeID{name: fmt.Sprint(i % 5)}, senderOf(wire.Sender{Run: fmt.Sprint(i)}, "", now), 3)
	}
	if len(s.byNode) != 3 || len(s.byNode[nodeID{name: "0"}]) != maxSenders {
		t.Errorf("%v", s.byNode)
	}
	if s.expire(now.Add(2 * silentAfter)); len(s.byNode) > 0 {
		t.Errorf("later: %v", s.byNode)
	}
}

func TestNeighbours(t *testing.T) {
	r := newRegion(t, Config{})
	c := r.client()
	nodes := map[string]wire.Sender{
		"a": {Addr: "10.0.0.1:7072"}, "b": {Addr: "127.0.0.1:7072"}, "c": {Addr: "10.0.0.3:7072"},
		"d": {Addr: "10.0.0.4:7072"}, "e": {Addr: "10.0.0.5:7072", Zone: "east"},
	}
	expect := func(when, want string) {
		t.Helper()
		var got []string
		for range 2 { // the first round tells the tracker
			got = nil
			for pair := range strings.FieldsSeq(want) {
				name, _, _ := strings.Cut(pair, ">")
				sender := nodes[name]
				sender.Run = name
				reply, err := c.ReportNode(wait.Context(t), wire.Progress{Node: name, Sender: sender})
				if err != nil || reply.Neighbour.Addr != nodes[reply.Neighbour.Node].Addr || !reply.Now.Equal(r.clock.Now()) {
					t.Fatal(reply, err)
				}
				got = append(got, name+">"+reply.Neighbour.Node)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", when, got, want)
		}
	}
	expect("at first", "a>c b>c c>d d>a e>")
	nodes["d"] = wire.Sender{Addr: "10.0.0.4:7072", Zone: "east"}
	expect("d has another zone", "a>c c>a d>e e>d")
	r.clock.advance(silentAfter + time.Second)
	expect("c is silent", "a> d>e e>d")
	r.clock.advance(2 * keepProgress)
	if r.server.expire(); len(r.server.progress.ring) > 0 {
		t.Errorf("after all have gone: %v", r.server.progress.ring)
	}
}
