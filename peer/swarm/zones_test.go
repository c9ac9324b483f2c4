package swarm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/lease"
)

// Nodes in two zones start without pieces. Together they read each piece once from the mirror. Each zone imports from the
// other one what it did not lease itself.
func TestEachPieceEntersAZoneOnce(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		s.bePatient()
		for _, s.zone = range []string{"a", "a", "b", "b", "b"} {
			s.start(none)
		}
		s.wait(s.nodes...)
		defer s.close()
		total := int64(len(s.blob.bytes))
		var registry, imported, exported, near int64
		into := map[string]int64{}
		for i, n := range s.nodes {
			st := n.session.Stats()
			zone := "a"
			if i >= 2 {
				zone = "b"
			}
			into[zone] += st.FromRegistry + st.Imported
			registry += st.FromRegistry
			imported += st.Imported
			near += st.FromPeers - st.Imported // some of it by ranges
			exported += n.client.ranges.sent.Load()
			if st.Wasted > total/20 {
				t.Errorf("%s: %+v", n.name, st)
			}
		}
		if registry > total+total/50 || imported == 0 || exported < imported || exported > imported+near {
			t.Errorf("%d bytes from the registry and %d imported, %d exported, of %d", registry, imported, exported, total)
		}
		for zone, n := range into {
			if n < total || n > total+total/20 {
				t.Errorf("%d bytes entered zone %s, of %d", n, zone, total)
			}
		}
	})
}

// Whatever a node in another zone does, the piece arrives from the mirror, and the node is avoided.
func TestZoneNodeFails(t *testing.T) {
	s := newSwarm(t, 3<<20)
	piece := s.blob.bytes[:1<<19]
	stopped := make(chan struct{})
	hang := func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
		case <-stopped:
		}
	}
	tests := map[string]http.HandlerFunc{
		"sends wrong bytes": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(bytes.Repeat([]byte{1}, len(piece))) },
		"does not have the piece": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "no", http.StatusNotFound)
		},
		"sends too much": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 2*len(piece))) },
		"sends too little": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", fmt.Sprint(len(piece)))
			_, _ = w.Write(piece[:1000])
		},
		"sends no length": func(w http.ResponseWriter, _ *http.Request) {
			w.(http.Flusher).Flush()
			_, _ = w.Write(piece)
		},
		"redirects":     func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/other", http.StatusFound) },
		"never answers": hang,
		"stops": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", fmt.Sprint(len(piece)))
			_, _ = w.Write(piece[:100_000])
			w.(http.Flusher).Flush()
			hang(w, r)
		},
	}
	for name, handler := range tests {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t, 3<<20)
			s.bePatient()
			server := httptest.NewServer(handler)
			defer server.Close()
			s.board.addrs["bad"] = strings.TrimPrefix(server.URL, "http://")
			s.board.table.Update("bad", lease.Report{Zone: "far", Have: bitmap.Full(len(s.blob.torrent.Pieces))}, time.Now())
			s.zone = "near"
			if name == "never answers" || name == "stops" { // only time reveals these
				s.prepare = func(c *Client) { c.ranges.stallTime = 50 * time.Millisecond }
			}
			began := time.Now()
			n := s.start(none)
			s.wait(n)
			defer s.close()
			if doubts := n.session.zoneFailures.avoided(began); !slices.Equal(doubts, []string{"bad"}) {
				t.Errorf("doubts %v", doubts)
			}
			if sent := s.registry.sent.Load(); sent != int64(len(s.blob.bytes)) {
				t.Errorf("the registry sent %d bytes of %d", sent, len(s.blob.bytes))
			}
		})
	}
	close(stopped)
	t.Run("is not there", func(t *testing.T) {
		s.board.addrs["bad"] = "127.0.0.1:1"
		s.board.table.Update("bad", lease.Report{Zone: "far", Have: bitmap.Full(len(s.blob.torrent.Pieces))}, time.Now())
		s.zone = "near"
		n := s.start(none)
		s.wait(n)
		s.close()
	})
}

// After three nodes in a row have sent nothing, other zones count as unreachable for a while. A node that sends wrong bytes does
// not count, because it was reachable.
func TestZoneFailures(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	var s holderFailures
	for i := range maxZoneFailures {
		if s.reachesOnlyOwnZone(now) {
			t.Fatalf("other zones count as unreachable after %d failures", i)
		}
		s.add(fmt.Sprint("n", i), false, now)
		s.add("liar", true, now)
	}
	if !s.reachesOnlyOwnZone(now) || s.reachesOnlyOwnZone(now.Add(avoidSilent)) {
		t.Error("other zones must count as unreachable, but not for ever")
	}
	if got := s.avoided(now.Add(avoidSilent)); !slices.Equal(got, []string{"liar", "n0", "n1", "n2"}) {
		t.Errorf("doubts %v", got)
	}
	if got := s.avoided(now.Add(avoidSilent + 1)); !slices.Equal(got, []string{"liar"}) {
		t.Errorf("later: doubts %v", got)
	}
	for range 2 * maxZoneFailures {
		s.add("n", false, now.Add(time.Minute))
		s.addSuccess()
	}
	if s.reachesOnlyOwnZone(now.Add(time.Minute)) {
		t.Error("other zones count as unreachable, although some nodes send pieces")
	}
}

// A node refuses requests for pieces that it does not have, and invalid requests.
func TestInvalidZoneRequests(t *testing.T) {
	s := newSwarm(t, testSize)
	down := errors.New("the registry is down: the node keeps only its one piece")
	s.registry.err.Store(&down)
	n := s.start(func(i int) bool { return i == 2 })
	defer s.close()
	hash := n.session.hash.HexString()
	base := "http://" + n.client.Addr() + "/v1/swarms/"
	length := len(s.blob.bytes) / len(s.blob.torrent.Pieces)
	for path, want := range map[string]int{
		hash + "/pieces/2":                           http.StatusOK,
		hash + "/pieces/2?count=1":                   http.StatusOK,
		hash + "/pieces/2?count=2":                   http.StatusNotFound,
		hash + "/pieces/2?count=9223372036854775807": http.StatusNotFound,
		hash + "/pieces/2?count=0":                   http.StatusBadRequest,
		hash + "/pieces/2?count=x":                   http.StatusBadRequest,
		hash + "/pieces/1":                           http.StatusNotFound,
		hash + "/pieces/-1":                          http.StatusNotFound,
		hash + "/pieces/99999999999999999999":        http.StatusNotFound,
		hash + "/pieces/x":                           http.StatusNotFound,
		strings.Repeat("00", 20) + "/pieces/2":       http.StatusNotFound,
		hash[:38] + "/pieces/2":                      http.StatusBadRequest,
		hash + "00/pieces/2":                         http.StatusBadRequest,
		strings.Repeat("zz", 20) + "/pieces/2":       http.StatusBadRequest,
		hash + "/pieces/2/more":                      http.StatusNotFound,
		strings.Repeat("a", 20<<10) + "/pieces/2":    http.StatusRequestHeaderFieldsTooLarge,
	} {
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, base+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if want == http.StatusRequestHeaderFieldsTooLarge {
			err = nil // the server closes the connection before it has read the request
		}
		if err != nil || resp.StatusCode != want {
			t.Errorf("%.80s: %s, %v, want %d", path, resp.Status, err, want)
		}
		if off, size := n.session.torrent.span(2); want == http.StatusOK && !bytes.Equal(body, s.blob.bytes[off:off+size]) {
			t.Errorf("%s: %d bytes, or wrong ones; a piece has about %d", path, len(body), length)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}
