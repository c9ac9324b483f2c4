package tracker

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestLimits(t *testing.T) {
	r := newRegion(t, Config{MaxSwarms: 2, MaxNodes: 2})
	keys := []wire.Key{keyOf(1, model.Hash{}), keyOf(2, model.Hash{}), keyOf(3, model.Hash{})}
	refused := func(n *node, want string) {
		t.Helper()
		_, err := n.c.Announce(wait.Context(t), n.key, n.a)
		if e := new(client.Error); !asError(err, e) || e.Status != http.StatusServiceUnavailable || !strings.Contains(e.Message, want) {
			t.Fatalf("error %v, want 503 with %q", err, want)
		}
	}
	newNode(r, "a", "127.0.0.1:1", keys[0]).ask(0)
	newNode(r, "b", "127.0.0.2:1", keys[0]).ask(0)
	refused(newNode(r, "c", "127.0.0.3:1", keys[0]), "2 nodes")
	newNode(r, "a", "127.0.0.1:1", keys[1]).ask(0)
	refused(newNode(r, "a", "127.0.0.1:1", keys[2]), "2 live swarms")
	// An empty swarm is removed to make room.
	left := newNode(r, "a", "127.0.0.1:1", keys[1])
	left.a.Left = true
	left.ask(0)
	newNode(r, "a", "127.0.0.1:1", keys[2]).ask(0)

	for i, name := range []string{"a", "b", "a", "c"} {
		err := left.c.Report(wait.Context(t), wire.Progress{Node: name})
		if full := i == 3; (err != nil) != full {
			t.Fatalf("progress of %s: error %v", name, err)
		}
	}
}

// createSwarm makes a node announce itself in the i-th swarm of its own.
func createSwarm(s *Server, node string, i int, size int64) error {
	var seed model.Hash
	binary.BigEndian.PutUint64(seed[:], uint64(i))
	copy(seed[8:], node)
	pieces := model.NumPieces(size)
	a := announcement{
		id:   swarmID{key: wire.Key{Digest: keyOf(1, seed).Digest, Root: seed}, size: size},
		peer: wire.Peer{Node: node, Addr: "127.0.0.1:1"}, report: lease.Report{Have: bitmap.New(pieces)},
	}
	sw, err := s.findSwarm(a.id, node, false)
	if err == nil {
		_, _, err = sw.announce(a)
	}
	return err
}

// isUnavailable reports whether err makes the tracker answer with status 503.
func isUnavailable(err error) bool {
	no, ok := errors.AsType[*refusal](err)
	return ok && no.status == http.StatusServiceUnavailable
}

// A node that creates many swarms gets only its share of the memory. Other nodes get theirs.
func TestOneNodeCannotFillTheTracker(t *testing.T) {
	clock := newClock()
	s, err := New(Config{Now: clock.Now, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	const longest = 1 << 50 // in bytes; the swarm then has the maximum number of pieces
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	made := 0
	for ; !isUnavailable(createSwarm(s, "hostile", made, longest)); made++ {
		if made > 100_000 {
			t.Fatal("one node can create any number of swarms")
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	t.Logf("%d swarms take %d MiB, %d are counted", made, (after.HeapAlloc-before.HeapAlloc)>>20, s.budget.total>>20)
	if s.budget.total > unsharedBytes {
		t.Errorf("one node can use %d MiB", s.budget.total>>20)
	}
	for i := range 1000 { // layers of 5 GB
		if err := createSwarm(s, "honest", i, 5<<30); err != nil {
			t.Fatalf("swarm %d of another node: %v", i, err)
		}
	}
	clock.advance(time.Minute)
	s.expire() // the nodes are lost
	clock.advance(keepEmptySwarm)
	s.expire() // the swarms are removed
	if s.budget.total != 0 || len(s.budget.used) != 0 {
		t.Errorf("%d bytes of %d nodes are still reserved, although no swarm is left", s.budget.total, len(s.budget.used))
	}
}

// All nodes together cannot exceed the limit.
func TestLimitOfAllSwarms(t *testing.T) {
	s, err := New(Config{SwarmBytes: 1 << 20, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for i := range 1000 {
		if isUnavailable(createSwarm(s, fmt.Sprint("n", i), 0, 1)) {
			refused++
		}
	}
	if s.budget.total > 1<<20 || refused == 0 {
		t.Errorf("%d bytes are used, %d nodes were refused", s.budget.total, refused)
	}
}

// A node can report faults for any number of models.
func TestFaultsAreBounded(t *testing.T) {
	s, err := New(Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 * maxFaults {
		s.progress.add(&report{at: time.Now(), Progress: wire.Progress{Node: "n", Models: []wire.ModelProgress{
			{Name: fmt.Sprint("m", i), State: stateFailed, NodeFault: true},
		}}}, 10)
	}
	if n := len(s.progress.faults[nodeID{"", "n"}]); n != maxFaults {
		t.Errorf("%d faults of a node are remembered", n)
	}
}
