package peer

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

func TestMain(m *testing.M) {
	// distribution never stops the broadcaster of its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

// region is a registry and a tracker on loopback, and the nodes that use them.
type region struct {
	*peertest.Region
	nodes int
}

func newRegion(t *testing.T) *region {
	t.Helper()
	return &region{Region: peertest.NewRegion(t)}
}

// discard returns a logger whose output nobody reads.
func discard() *slog.Logger { return slog.New(slog.DiscardHandler) }

// node is a running Peer. It can be stopped and started again in the same folder.
type node struct {
	t      *testing.T
	region *region
	name   string
	dir    string
	quota  int64 // of the store, from the next start on
	change []func(*Config)
	// alwaysHash is the flag --always-hash-layers, from the next start on.
	alwaysHash bool
	ahead      atomic.Int64 // how far Peer.now is ahead

	*Peer
	store *store.Store
	end   func() // stops the Peer and closes everything
}

// newNode starts a node with its own address.
func (r *region) newNode(change ...func(*Config)) *node {
	r.T.Helper()
	r.nodes++
	n := &node{t: r.T, region: r, name: fmt.Sprintf("n%d", r.nodes), dir: r.T.TempDir(), change: change}
	n.start()
	return n
}

func (n *node) start() {
	n.t.Helper()
	n.store = n.openStore()
	swarm := peertest.NewSwarm(n.t, n.region.nodes, nil)
	tracker, err := client.New(client.Config{URL: n.region.Tracker})
	if err != nil {
		n.t.Fatal(err)
	}
	host := n.region.Host()
	cfg := Config{
		Name: n.name, Store: n.store, Swarm: swarm, Tracker: tracker, Dir: filepath.Join(n.dir, "node"),
		Registries: transfer.Registries{Upstreams: map[string]transfer.Upstream{host: {Host: host, PlainHTTP: true}}},
		Slack:      patience.Slack{Tracker: time.Hour}, // a tracker that is down refuses at once
	}
	for _, c := range n.change {
		c(&cfg)
	}
	if n.Peer, err = New(cfg); err != nil {
		n.t.Fatal(err)
	}
	n.now = func() time.Time { return time.Now().Add(time.Duration(n.ahead.Load())) }
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	n.t.Cleanup(n.stop) // at each start, so that it runs before the cleanup of openStore walks the folder
	n.end = func() {
		cancel()
		if err := wait.Receive(n.t, "the end of the peer", done); err != nil {
			n.t.Error(err)
		}
		tracker.Close()
		if err := swarm.Close(); err != nil {
			n.t.Error(err)
		}
		if err := n.store.Close(); err != nil {
			n.t.Error(err)
		}
	}
}

func (n *node) openStore() *store.Store {
	n.t.Helper()
	cfg := store.Config{Dir: filepath.Join(n.dir, "store"), Quota: n.quota, DigestsOnDemand: !n.alwaysHash}
	s, err := store.Open(n.t.Context(), cfg)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { peertest.Unlock(n.t, n.dir) })
	return s
}

// stop stops the node, unless it is stopped.
func (n *node) stop() {
	if n.end != nil {
		n.end()
		n.end = nil
	}
}

// restart starts the node again with a store of at most quota bytes.
func (n *node) restart(quota int64) {
	n.t.Helper()
	n.stop()
	n.quota = quota
	n.start()
}

// model returns what the node reports about a model.
func (n *node) model(name string) wire.ModelProgress {
	for _, m := range n.Status().Models {
		if m.Name == name {
			return m
		}
	}
	return wire.ModelProgress{}
}

// reach waits until the model has this state.
func (n *node) reach(name, state string) wire.ModelProgress {
	n.t.Helper()
	var m wire.ModelProgress
	wait.Until(n.t, func() error {
		if m = n.model(name); m.State == state {
			return nil
		}
		return fmt.Errorf("%s: %+v, want state %s", n.name, m, state)
	})
	return m
}

// mount requests a volume as the CSI driver does, waits for its model, and returns the model's folder.
func (n *node) mount(v csi.Volume) string {
	n.t.Helper()
	if _, err := n.RequestVolume(wait.Context(n.t), v); err != nil {
		n.t.Fatal(err)
	}
	dir, err := n.AwaitVolume(wait.Context(n.t), v.Target)
	if err != nil {
		n.t.Fatal(err)
	}
	return dir
}

// tree returns the folder of a model.
func (n *node) tree(name string) string {
	return filepath.Join(n.dir, "store", "models", "by-name", name)
}

// checkTree compares the files of an available model with files.
func (n *node) checkTree(name string, files map[string][]byte) {
	n.t.Helper()
	root := os.DirFS(n.tree(name) + "/")
	got := map[string]bool{}
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := fs.ReadFile(root, path)
		if want, ok := files[path]; err == nil && (!ok || !bytes.Equal(content, want)) {
			n.t.Errorf("%s: file %s of %s is wrong", n.name, path, name)
		}
		got[path] = true
		return err
	})
	if err != nil || len(got) != len(files) {
		n.t.Errorf("%s: %s has %d files of %d, %v", n.name, name, len(got), len(files), err)
	}
}
