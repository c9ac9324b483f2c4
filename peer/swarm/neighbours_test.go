package swarm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

func all(int) bool { return true }

// makeFast lets a node believe that it has received terabytes just now. It stays fast.
func makeFast(c *Client) { c.budget.Received(ranges.Zones, 1<<40, time.Now().Add(time.Hour)) }

func TestFastNodeFetchesRanges(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		s.registry.err.Store(new(errors.New("connection refused")))
		s.bePatient()
		s.prepare = makeFast
		s.start(all)
		n := s.start(none)
		s.wait(n)
		defer s.close()
		if got := n.session.byRanges.Load(); got != testSize {
			t.Errorf("%d of %d bytes came as ranges", got, testSize)
		}
	})
}

func TestFastSwarmReadsEachPieceOnce(t *testing.T) {
	s := newSwarm(t, 4*testSize)
	s.bePatient()
	s.prepare = func(c *Client) { c.budget.Received(ranges.Mirror, 1<<30, time.Now().Add(time.Hour)) }
	for _, s.zone = range []string{"a", "a", "a", "b", "b"} {
		s.start(none)
	}
	s.wait(s.nodes...)
	s.close()
	if sent, size := s.registry.sent.Load(), int64(len(s.blob.bytes)); sent != size {
		t.Errorf("the registry sent %d bytes of %d", sent, size)
	}
	if c := s.board.table.Counts(); int64(c.First) <= s.registry.requests.Load() {
		t.Errorf("%d pieces were leased, and took %d requests", c.First, s.registry.requests.Load())
	}
}

// Whatever a neighbour answers to a range, BitTorrent brings the pieces, and the neighbour gets no further range.
func TestNeighbourFailsOnTheFastPath(t *testing.T) {
	length := func(r *http.Request) int {
		count, _ := strconv.Atoi(r.URL.Query().Get("count"))
		return count << 19
	}
	for name, answer := range map[string]http.HandlerFunc{
		"sends wrong bytes": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", fmt.Sprint(length(r)))
			_, _ = w.Write(make([]byte, length(r)))
		},
		"sends one piece for a run": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1000)) },
		"does not have the pieces":  http.NotFound,
		"never answers":             func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"sends wrong bytes, and stops": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", fmt.Sprint(length(r)))
			_, _ = w.Write(make([]byte, ranges.BufferSize+1000))
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, testSize)
			s.registry.err.Store(new(errors.New("connection refused")))
			server := httptest.NewServer(answer)
			defer server.Close()
			holder := s.start(all)
			s.prepare = func(c *Client) {
				makeFast(c)
				sendRangesTo(c, strings.TrimPrefix(server.URL, "http://"))
			}
			n := s.start(none)
			s.wait(n)
			defer s.close()
			if !n.client.neighbours.isAvoided(holder.client.Addr(), time.Now()) {
				t.Error("the neighbour still gets ranges")
			}
			if banned := n.client.bt.BadPeerIPs(); len(banned) > 0 {
				t.Errorf("%v are banned, although their blocks were right", banned)
			}
		})
	}
}

// sendRangesTo sends all requests of a node for ranges to one address.
func sendRangesTo(c *Client, addr string) {
	c.ranges.http.Transport = redirected{c.ranges.http.Transport.(*http.Transport), "/pieces/", addr}
}

// redirected sends the requests whose path contains a text to one address.
type redirected struct {
	*http.Transport
	text, addr string
}

func (r redirected) RoundTrip(req *http.Request) (*http.Response, error) {
	if strings.Contains(req.URL.Path, r.text) {
		req = req.Clone(req.Context())
		req.URL.Host = r.addr
	}
	return r.Transport.RoundTrip(req)
}

func TestLiarOnTheFastPath(t *testing.T) {
	s := newSwarm(t, testSize)
	s.prepare = makeFast
	liar := newMemory(s.blob.torrent)
	for i := range liar.have {
		liar.have[i] = true
	}
	s.startWith(liar)
	s.wait(s.start(none), s.start(none))
	s.close()
}

// Only the holder whose own bytes are wrong gets the blame for a piece that two holders have written.
func TestBlameForMixedPieces(t *testing.T) {
	b := newBlob(t, 3<<20, 1)
	v := newVerifier(b.torrent, newMemory(b.torrent), func(int) {}, func(err error) { t.Error(err) })
	right, wrong := b.bytes[:2*BlockSize], make([]byte, BlockSize)
	write := func(r *rangePieces, b []byte, off int64) {
		t.Helper()
		if err := r.Write(0, b, off); err != nil {
			t.Fatal(err)
		}
	}
	honest, liar := &rangePieces{verifier: v}, &rangePieces{verifier: v}
	write(honest, right[:BlockSize], 0)
	write(liar, wrong, 0)
	write(liar, wrong, BlockSize)
	write(honest, right[BlockSize:], BlockSize)
	if err := honest.Finish(0); !errors.Is(err, errOverwritten) {
		t.Errorf("the honest holder: %v", err)
	}
	if err := liar.Finish(0); !errors.Is(err, errWrongPiece) {
		t.Errorf("the liar: %v", err)
	}
	if _, err := (libraryPiece{v, 0}).SelfHash(); !errors.Is(err, io.EOF) {
		t.Errorf("the library would ban its peer: %v", err)
	}
	if _, err := (libraryPiece{v, 0}).SelfHash(); err != nil {
		t.Errorf("the library would never ban a liar: %v", err)
	}
}

// Whatever peers come, go and offer, each missing piece that one of them has is requested in exactly one way.
func TestPlanRequestsEachPieceOnce(t *testing.T) {
	const pieces = 200
	for seed := range uint64(50) {
		random, now := rand.New(rand.NewPCG(seed, 1)), time.Unix(1_700_000_000, 0)
		o := newOffers(pieces)
		var conns [5]*newsConn
		for k := range conns {
			conns[k] = newNewsConn(nil, fmt.Sprint("news", k))
		}
		w := ways{pieceLength: 1 << 19, neighbours: ranges.Flight{Pieces: 30, Requests: 6}, sendsRanges: func(string) bool { return true }}
		for range 300 {
			peer, piece := random.IntN(5), random.IntN(pieces)
			switch random.IntN(16) {
			case 12:
				o.removePeer(conns[peer], now)
			case 13, 14, 15:
				if o.byPeer[conns[peer]] == nil {
					o.addNewsPeer(conns[peer], func() {})
				}
				o.addRuns(conns[peer], []ranges.Run{{First: piece, Count: min(5, pieces-piece)}})
			case 0:
				w.fast = !w.fast
			case 1:
				o.removePeer(peer, now)
			case 2:
				o.setAddr(peer, fmt.Sprint("peer", peer))
			case 3:
				o.addAll(peer)
			case 4:
				o.addRequest(piece, now)
			case 5, 6:
				if len(o.claims) > 0 {
					o.claims[0].from.rate.add(8<<20, now)
					o.received(o.claims[0].run.First)
					o.endClaim(o.claims[0])
				}
			default:
				o.add(peer, piece)
			}
			o.confirmWithdrawn(o.nextPlan(w, now).withdraw)
			o.nextPlan(w, now)
			claims := make([]int, pieces)
			for _, c := range o.claims {
				for i := c.run.First; i < c.run.End(); i++ {
					claims[i]++
				}
			}
			_, byRanges := o.rangeHolders(w)
			for i := range each(o.missing.Intersection(o.offered)) {
				requests := claims[i]
				if o.inLibrary.Test(uint(i)) {
					requests++
				}
				if o.inLibrary.Test(uint(i)) && !o.libraryOffered.Test(uint(i)) {
					t.Fatalf("seed %d: the library should fetch piece %d, but none of its peers has it", seed, i)
				}
				waits := byRanges.Test(uint(i)) && len(o.claims) > 0
				if requests > 1 || requests == 0 && !waits {
					t.Fatalf("seed %d: piece %d is requested %d times", seed, i, requests)
				}
			}
		}
	}
}

func TestOverdueRangeIsRepeatedOnce(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	o := newOffers(1)
	w := ways{pieceLength: 1 << 19, fast: true, neighbours: ranges.Flight{Pieces: 9, Requests: 9}, sendsRanges: func(string) bool { return true }}
	for _, peer := range []string{"a", "b", "c"} {
		o.addAll(peer)
		o.setAddr(peer, peer)
	}
	var claims []int
	for _, after := range []time.Duration{0, overdueAfter / 2, overdueAfter, 3 * overdueAfter} {
		claims = append(claims, len(o.nextPlan(w, now.Add(after)).claims))
	}
	if want := []int{1, 0, 1, 0}; !slices.Equal(claims, want) {
		t.Errorf("new requests: %v, want %v", claims, want)
	}
}

// spareRegistry is a mirror that answers whether it is idle.
type spareRegistry struct {
	*registry
	has, idle bool
}

func (r spareRegistry) Spare(context.Context, bool) (has, idle bool) { return r.has, r.idle }

// A Pod waits beside a neighbour that sends one block in a second.
func TestWaitingPodGetsTheFastestHolder(t *testing.T) {
	setUp := func(t *testing.T, has, idle bool) (s *swarmUnderTest, holder *node, upload *rate.Limiter) {
		s, upload = newSwarm(t, testSize), rate.NewLimiter(BlockSize, BlockSize)
		s.board.noLeases = true
		s.configure = func(cfg *Config) {
			cfg.Upload, cfg.Hurry = upload, func() { upload.SetLimit(1 << 40) }
		}
		holder = s.start(all)
		s.configure, s.awaited, s.first = nil, func() bool { return true }, []Registry{spareRegistry{s.registry, has, idle}}
		return s, holder, upload
	}
	t.Run("an idle mirror sends the model", func(t *testing.T) {
		s, holder, _ := setUp(t, true, true)
		n := s.start(none)
		s.wait(n)
		if sent := s.registry.sent.Load(); sent < testSize/2 || holder.client.IsAwaited() {
			t.Errorf("the mirror sent %d of %d bytes; the neighbour hurries: %t", sent, testSize, holder.client.IsAwaited())
		}
		s.close() // so that the counters stand still
		if stats := n.session.Stats(); stats.Spare == 0 || stats.Spare != stats.FromRegistry {
			t.Errorf("without leases, all bytes of the mirror should count as spare: %+v", stats)
		}
	})
	t.Run("the neighbour hurries if the mirror lacks it", func(t *testing.T) {
		s, _, upload := setUp(t, false, false)
		n := s.start(none)
		s.wait(n)
		defer s.close()
		if sent := s.registry.sent.Load(); sent > 0 || upload.Limit() == BlockSize {
			t.Errorf("the registry sent %d bytes; the neighbour's limit is %v", sent, upload.Limit())
		}
	})
	t.Run("a busy mirror is left alone", func(t *testing.T) {
		s, _, upload := setUp(t, true, false)
		upload.SetLimit(4 * testSize)
		s.wait(s.start(none))
		defer s.close()
		if sent := s.registry.sent.Load(); sent > 0 || upload.Limit() != 4*testSize {
			t.Errorf("the registry sent %d bytes; the neighbour's limit is %v", sent, upload.Limit())
		}
	})
}

// What no other node has does not count as the help of an idle mirror, even if a Pod waits for it.
func TestLeasedPiecesAreNotSpare(t *testing.T) {
	s := newSwarm(t, testSize)
	s.bePatient()
	s.awaited, s.first = func() bool { return true }, []Registry{spareRegistry{s.registry, true, true}}
	n := s.start(none)
	s.wait(n)
	s.close()
	if stats := n.session.Stats(); stats.FromRegistry != testSize || stats.Spare != 0 {
		t.Errorf("want %d bytes from the mirror, and none of them spare: %+v", testSize, stats)
	}
}

func TestRunIsSentWhole(t *testing.T) {
	s := newSwarm(t, testSize)
	n := s.start(all)
	defer s.close()
	off := int64(len(s.blob.torrent.Pieces)-3) * n.session.verifier.length
	from := n.session.neighbour(n.client.Addr(), false)
	from.stallTime = time.Minute
	body, err := from.Range(wait.Context(t), off, testSize-off)
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, s.blob.bytes[off:]) {
		t.Errorf("%d of %d bytes, or wrong ones: %v", len(got), testSize-off, err)
	}
}

// Piece 0 has one holder, and piece 1 has two. A slow node has requested both by BitTorrent, and nothing arrives.
func TestStuckPieceFirstComesFromAnotherNeighbour(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	o := newOffers(2)
	w := ways{pieceLength: 1 << 19, neighbours: ranges.Flight{Pieces: 9, Requests: 9}, sendsRanges: func(string) bool { return true }}
	o.addAll("full")
	o.add("idle", 1)
	o.setAddr("idle", "idle")
	if p := o.nextPlan(w, now); len(p.claims) > 0 || !slices.Equal(p.want, []ranges.Run{{First: 0, Count: 2}}) {
		t.Fatalf("at first: %+v", p)
	}
	if got := o.askOtherPeers([]int{0, 1}, now); !slices.Equal(got, []int{0}) {
		t.Errorf("the tracker hears of %v, want only the piece with one holder", got)
	}
	p := o.nextPlan(w, now)
	if len(p.claims) != 1 || p.claims[0].addr != "idle" || p.claims[0].run != (ranges.Run{First: 1, Count: 1}) {
		t.Fatalf("the stuck piece is not requested from the other neighbour: %+v", p)
	}
	o.endClaim(p.claims[0]) // it has failed
	o.askOtherPeers(nil, now.Add(SilentAfter/2))
	if got := o.askOtherPeers([]int{1}, now.Add(SilentAfter)); !slices.Equal(got, []int{1}) {
		t.Errorf("the second time, the tracker hears of %v", got)
	}
}
