package transfer

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// announcing is an announcer whose times the test changes.
type announcing struct {
	*announcer
	t      *testing.T
	region *peertest.Region
}

func newAnnouncing(t *testing.T, change ...func(*Config)) *announcing {
	t.Helper()
	r := peertest.NewRegion(t)
	bt := peertest.NewSwarm(t, 1, nil)
	t.Cleanup(func() {
		if err := bt.Close(); err != nil {
			t.Error(err)
		}
	})
	cfg := Config{Name: "n1", Zone: "z", Swarm: bt, Tracker: r.NewClient()}
	for _, c := range change {
		c(&cfg)
	}
	key := wire.Key{Digest: digest.FromString("blob"), Root: model.Hash{1}}
	return &announcing{newAnnouncer(newBatcher(cfg, &trackerContact{log: slog.New(slog.DiscardHandler)}), key, 3*model.HashLayerPiece), t, r}
}

func (a *announcing) ask(want int) swarm.Reply {
	a.t.Helper()
	reply, err := a.Announce(a.t.Context(), swarm.Report{Have: []byte{0}, Want: want})
	if err != nil {
		a.t.Fatal(err)
	}
	return reply
}

// refused checks that neither the tracker nor the finder answers, and returns the error.
func (a *announcing) refused() error {
	a.t.Helper()
	reply, err := a.Announce(a.t.Context(), swarm.Report{Have: []byte{0}})
	if err == nil {
		a.t.Fatalf("it answers %+v", reply)
	}
	return err
}

// age moves all times of the announcer into the past by d.
func (a *announcing) age(d time.Duration) {
	for _, at := range []*time.Time{&a.created, &a.foundAt, &a.contact.failingSince, &a.contact.triedAt} {
		if !at.IsZero() {
			*at = at.Add(-d)
		}
	}
}

func TestTrackerFirst(t *testing.T) {
	near := &finder{peers: []wire.Peer{{Node: "n7", Addr: "127.0.0.7:7"}}}
	a := newAnnouncing(t, func(c *Config) { c.Finder = near })
	other, err := a.region.Control.Announce(wait.Context(t), a.key, wire.Announce{Node: "n2", Addr: "127.0.0.2:2", Zone: "z", Size: a.size, Complete: true})
	if err != nil || len(other.Peers) != 0 {
		t.Fatalf("%+v, %v", other, err)
	}
	reply := a.ask(1)
	if want := []wire.Peer{{Node: "n2", Addr: "127.0.0.2:2", Zone: "z", Complete: true}}; !slices.Equal(reply.Peers, want) || reply.Share || reply.Interval <= 0 {
		t.Errorf("got %+v", reply)
	}
	if len(near.keys) != 0 {
		t.Error("the finder was asked although the tracker answers")
	}
}

// frozenTracker returns a client whose tracker accepts connections, and never answers.
func frozenTracker(t *testing.T) *client.Client {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	frozen, err := client.New(client.Config{URL: "http://" + l.Addr().String(), Timeout: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(frozen.Close)
	return frozen
}

func TestTrackerLost(t *testing.T) {
	near := &finder{peers: []wire.Peer{{Node: "n7", Addr: "127.0.0.7:7"}}}
	a := newAnnouncing(t, func(c *Config) { c.Finder = near })
	working := a.cfg.Tracker
	a.cfg.Tracker = frozenTracker(t)
	if err := a.refused(); !errors.Is(err, context.DeadlineExceeded) { // the node waits for a restart of the tracker
		t.Errorf("at first: %v", err)
	}
	a.age(trackerLost)
	reply := a.ask(1)
	if !slices.Equal(reply.Peers, near.peers) || !reply.Share || reply.Interval != findPeersBusy || len(reply.Leases) != 0 {
		t.Errorf("without the tracker: %+v", reply)
	}
	if !slices.Equal(near.keys, []string{a.key.String()}) {
		t.Errorf("the finder was asked for %v", near.keys)
	}
	done, err := a.Announce(wait.Context(t), swarm.Report{Complete: true})
	if err != nil || done.Interval != findPeersIdle {
		t.Errorf("with a complete blob: %+v, %v", done, err)
	}
	later, err := newAnnouncer(a.batcher, a.key, a.size).Announce(wait.Context(t), swarm.Report{Have: []byte{0}})
	if err != nil || !slices.Equal(later.Peers, near.peers) || later.Share {
		t.Errorf("a later session must know its peers at once, and wait with its share: %+v, %v", later, err)
	}
	a.cfg.Tracker = working
	a.contact.answered()
	if reply := a.ask(1); reply.Share {
		t.Errorf("another call has reached the tracker, and it is not used: %+v", reply)
	}
}

// TestContact: a tracker on a dead node delays one call, and then one more in each trackerRetry.
func TestContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := trackerContact{log: slog.New(slog.DiscardHandler)}
		hang := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		answer := func(context.Context) error { return nil }
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		_ = c.call(ended, hang)
		time.Sleep(time.Minute)
		if c.isLost() {
			t.Error("a call that its caller has ended counts against the tracker")
		}
		for range 2 {
			if err := c.call(t.Context(), hang); !errors.Is(err, context.DeadlineExceeded) || !c.isLost() {
				t.Errorf("%v; lost: %t", err, c.isLost())
			}
			if err := c.call(t.Context(), answer); !errors.Is(err, errTrackerLost) {
				t.Errorf("the next call: %v", err)
			}
			time.Sleep(trackerRetry)
		}
		if err := c.call(t.Context(), answer); err != nil || c.isLost() {
			t.Errorf("after the tracker is back: %v; lost: %t", err, c.isLost())
		}
	})
}

func TestPausedNodeKeepsItsTracker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := trackerContact{log: slog.New(slog.DiscardHandler)}
		var pauses patience.Pauses
		began := time.Now()
		pauses.Watch()
		defer pauses.Stop()
		pauses.ExcuseOthers(began.Add(time.Minute)) // it does not run until then
		time.Sleep(time.Minute)
		if c.record(t.Context(), began, &pauses, context.DeadlineExceeded); c.isLost() {
			t.Error("the node's own pause counts against the tracker")
		}
		if time.Sleep(trackerLost); !c.isLost() {
			t.Error("the silence after the pause does not count")
		}
	})
}

// A tracker that refuses one swarm still serves the others.
func TestTrackerRefuses(t *testing.T) {
	a := newAnnouncing(t)
	a.region.SetTrackerDown(true) // it answers 503
	a.ask(1)
	a.age(time.Minute)
	if reply := a.ask(1); !reply.Share || a.contact.isLost() {
		t.Errorf("%+v; lost: %t", reply, a.contact.isLost())
	}
}

// Without a PeerFinder there is nobody to wait for.
func TestNeitherTrackerNorFinder(t *testing.T) {
	a := newAnnouncing(t, func(c *Config) { c.Tracker = nil })
	if reply := a.ask(1); !reply.Share {
		t.Errorf("got %+v", reply)
	}
}

func TestZone(t *testing.T) {
	for given, want := range map[string]string{"": "from-controller", "z": "z"} {
		a := newAnnouncing(t, func(c *Config) { c.Zone, c.DefaultZone = given, func() string { return "from-controller" } })
		a.ask(0)
		other, err := a.region.Control.Announce(wait.Context(t), a.key, wire.Announce{Node: "n2", Addr: "127.0.0.2:2", Zone: want, Size: a.size, Have: []byte{0}})
		if err != nil || len(other.Peers) != 1 {
			t.Errorf("with the zone %q, a node in the zone %q gets %+v, %v", given, want, other, err)
		}
	}
}

// TestShareDelay: a node waits before its first share, because other nodes start at the same time.
func TestShareDelay(t *testing.T) {
	a := newAnnouncing(t, func(c *Config) { c.Tracker, c.Finder = nil, &finder{} })
	if reply := a.ask(1); reply.Share {
		t.Errorf("at once: %+v", reply)
	}
	a.age(shareDelay + time.Second)
	if reply := a.ask(1); !reply.Share {
		t.Errorf("after a while: %+v", reply)
	}
}
