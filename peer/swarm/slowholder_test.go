package swarm

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

const preloadSize = 32 << 20

// startSlow starts a node with all pieces that sends one block in a second.
func (s *swarmUnderTest) startSlow() (*node, *rate.Limiter) {
	upload := rate.NewLimiter(BlockSize, BlockSize)
	s.configure = func(cfg *Config) { cfg.Upload = upload }
	defer func() { s.configure = nil }()
	return s.start(all), upload
}

func TestPreloadLeavesSlowHolderForIdleMirror(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		zone    string // of the nodes that preload
		nodes   int
		prepare func(*Client)
	}{
		"a neighbour":             {nodes: 1},
		"a neighbour, by ranges":  {nodes: 1, prepare: makeFast},
		"several nodes behind it": {nodes: 3},
		"in another zone":         {nodes: 1, zone: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, preloadSize)
			defer s.close()
			s.board.noLeases = tt.zone == "" // no stuck piece is leased again
			holder, _ := s.startSlow()
			s.zone, s.prepare, s.first = tt.zone, tt.prepare, []Registry{spareRegistry{s.registry, true, true}}
			for range tt.nodes {
				s.start(none)
			}
			s.wait(s.nodes...)
			if sent := holder.session.Stats().Sent; sent > preloadSize/2 || holder.client.IsAwaited() {
				t.Errorf("the holder sent %d of %d bytes; it hurries: %t", sent, preloadSize, holder.client.IsAwaited())
			}
		})
	}
}

func TestPreloadLeavesSlowHolderForFastOne(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		zone    string
		prepare func(*Client)
	}{
		"BitTorrent":      {},
		"ranges":          {prepare: makeFast},
		"in another zone": {zone: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, preloadSize)
			defer s.close()
			s.board.noLeases = tt.zone == ""
			s.startSlow()
			s.startSlow()
			fast := s.start(all)
			wait.For(t, "the tracker knows the holders", func() bool {
				s.board.mu.Lock()
				defer s.board.mu.Unlock()
				return len(s.board.addrs) == len(s.nodes)
			})
			s.zone, s.prepare = tt.zone, tt.prepare
			s.wait(s.start(none))
			if sent := fast.session.Stats().Sent; sent < preloadSize/2 {
				t.Errorf("the fast holder sent %d of %d bytes", sent, preloadSize)
			}
		})
	}
}

// askedMirror counts the questions of preloads, and is idle only for waiting Pods.
type askedMirror struct {
	spareRegistry
	asked *atomic.Int64
}

func (m askedMirror) Spare(_ context.Context, isPreload bool) (has, idle bool) {
	if !isPreload {
		return m.has, m.idle
	}
	m.asked.Add(1)
	return m.has, false
}

func TestPreloadStaysWithSlowHolder(t *testing.T) {
	t.Parallel()
	for name, has := range map[string]bool{"the mirror is busy": true, "the mirror has evicted the blob": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, preloadSize)
			defer s.close()
			s.board.noLeases = true
			holder, upload := s.startSlow()
			mirror := askedMirror{spareRegistry{s.registry, has, has}, new(atomic.Int64)}
			s.first = []Registry{mirror}
			n := s.start(none)
			wait.For(t, "the node asks the mirror again", func() bool { return mirror.asked.Load() > 1 })
			if holder.client.IsAwaited() {
				t.Error("the holder stops yielding for a preload")
			}
			upload.SetLimit(1 << 40)
			s.wait(n)
			if sent := s.registry.sent.Load(); sent > 0 {
				t.Errorf("the mirror sent %d bytes", sent)
			}
		})
	}
}

// When only imports are left, the mirror repeats them, once.
func TestMirrorRepeatsSlowImports(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	for importing, want := range map[bool]int{false: 0, true: 2} {
		o := newOffers(2)
		o.setLeased([]int{0, 1}, true)
		w := ways{mirror: ranges.Window{Request: 1, Streams: 4}, importing: importing, sendsRanges: func(string) bool { return true }}
		if got := len(o.nextPlan(w, now).claims); got != want {
			t.Errorf("importing %t: %d requests to the mirror, want %d", importing, got, want)
		}
	}
}

func TestWhenPreloadAsksTheMirror(t *testing.T) {
	const pieces, length = 64, 1 << 19
	for name, tt := range map[string]struct {
		holders, missing int
		depended         time.Duration
		limited, want    bool
	}{
		"one holder":               {holders: 1, missing: pieces, depended: scarcePatience, want: true},
		"at the start":             {holders: 1, missing: pieces},
		"near the end":             {holders: 1, missing: 4, depended: time.Hour},
		"at its own limit":         {holders: 1, missing: pieces, depended: time.Hour, limited: true},
		"many holders":             {holders: commonHolders, missing: pieces, depended: scarcePatience},
		"many holders, much later": {holders: commonHolders, missing: pieces, depended: commonPatience, want: true},
	} {
		s := &Session{client: &Client{}, offers: newOffers(pieces), verifier: &verifier{}, pieceLength: length}
		for range tt.missing {
			s.verifier.missing.Add(1)
		}
		for peer := range tt.holders {
			s.offers.addAll(peer)
		}
		if tt.limited {
			s.client.download = rate.NewLimiter(1<<20, BlockSize)
			makeFast(s.client)
		}
		if got := s.preloadWantsMirror(tt.depended, time.Now()); got != tt.want {
			t.Errorf("%s: %t, want %t", name, got, tt.want)
		}
	}
}

// The library has three pieces to fetch from a neighbour. It has requested the first one, and
// always keeps the last one.
func TestIdleMirrorRepeatsNoPunctualPiece(t *testing.T) {
	for _, preload := range []bool{true, false} {
		now, o := time.Unix(1_700_000_000, 0), newOffers(3)
		o.keepWanted(2)
		o.addAll("neighbour")
		w := ways{pieceLength: 1 << 19, preload: preload}
		o.nextPlan(w, now)
		o.addRequest(0, now)
		w.mirror = ranges.Window{Request: 1, Streams: 3}
		expect := func(when string, want ...int) {
			t.Helper()
			p := o.nextPlan(w, now)
			o.confirmWithdrawn(p.withdraw)
			var got []int
			for _, c := range p.claims {
				got = append(got, c.run.First)
			}
			if !slices.Equal(got, want) {
				t.Errorf("preload %t, %s: the mirror sends %v, want %v", preload, when, got, want)
			}
		}
		expect("before the library gives a piece up")
		if !preload {
			expect("afterwards", 1, 0, 2)
			continue
		}
		expect("afterwards", 1)
		now = now.Add(overdueAfter)
		expect("when the neighbour is late", 0, 2)
	}
}
