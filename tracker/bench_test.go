package tracker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/wire"
)

// BenchmarkAnnounce measures one heartbeat with a bitmap of 10,000 pieces in a swarm of 1,000 nodes, without the network.
func BenchmarkAnnounce(b *testing.B) {
	const nodes, size = 1000, model.MaxPieces * 16 << 20
	s, err := New(Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	h := s.Handler()
	have := bitmap.New(model.NumPieces(size))
	for i := 0; i < model.NumPieces(size); i += 3 {
		have.Set(i)
	}
	var bodies [][]byte
	for i := range nodes {
		body, err := json.Marshal(wire.Announce{
			Node: fmt.Sprint("node-", i), Addr: fmt.Sprintf("10.0.%d.%d:7071", i/250, i%250+1), Size: size, Have: have, Epoch: s.epoch, Want: 1,
		})
		if err != nil {
			b.Fatal(err)
		}
		bodies = append(bodies, body)
	}
	path := wire.SwarmsPath + "/" + keyOf(1, model.Hash{}).String() + "/announce"
	for i := 0; b.Loop(); i++ {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(b.Context(), http.MethodPost, path, bytes.NewReader(bodies[i%nodes])))
		if w.Code != http.StatusOK {
			b.Fatal(w.Body)
		}
	}
}

// largeRegion returns a tracker to which 5,000 nodes have reported 200 models. Each model should be on count nodes; 0 means all.
func largeRegion(b *testing.B, count int) *Server {
	const nodes, models = 5000, 200
	s, err := New(Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	msg := wire.Desired{}
	for k := range models {
		m := wire.DesiredModel{Name: fmt.Sprintf("default.model-%03d", k), Reference: fmt.Sprintf("r.example/model-%03d@%s", k, strings.Repeat("f", 64)), NodeCount: count}
		for i := range nodes {
			m.Nodes = append(m.Nodes, nodeName(i))
		}
		msg.Models = append(msg.Models, m)
	}
	set, err := setOf("", msg)
	if err != nil {
		b.Fatal(err)
	}
	now := time.Now()
	if _, err := s.desired.replace(set, now); err != nil {
		b.Fatal(err)
	}
	s.grace.noteContact(now.Add(-time.Hour), false, false)
	for i := range nodes {
		p := wire.Progress{Node: nodeName(i)}
		for _, m := range msg.Models {
			p.Models = append(p.Models, wire.ModelProgress{Name: m.Name, Reference: m.Reference, State: stateReady, Total: 1, Bytes: 1, InMemoryBytes: int64(i % 2)})
		}
		if _, ok := s.progress.add(&report{Progress: p, at: now}, nodes); !ok {
			b.Fatal("too many nodes")
		}
	}
	return s
}

// BenchmarkStatus measures the status of a cluster. While nodes report changes, it is calculated twice a second.
func BenchmarkStatus(b *testing.B) {
	s := largeRegion(b, 0)
	b.ReportAllocs()
	for b.Loop() {
		s.progress.changes.Add(1)
		s.statuses.get("").notBefore = time.Time{}
		if _, err := s.statusSince(s.desired.get(""), 1<<60); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkPreloadNodes measures the choice of nodes to preload, which is repeated every second.
func BenchmarkPreloadNodes(b *testing.B) {
	s := largeRegion(b, 10)
	s.updatePreloadNodes()
	b.ReportAllocs()
	for b.Loop() {
		s.progress.changes.Add(1)
		s.updatePreloadNodes()
	}
}
