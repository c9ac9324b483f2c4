// Package peertest runs the surroundings of a node for tests: a registry and a tracker on loopback, images in the
// registry, and a store and a swarm client for the node. Only tests import it.
package peertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Region is a registry and a tracker on loopback.
type Region struct {
	T        *testing.T
	Registry *registryserver.Server
	Tracker  string         // URL of the tracker
	Control  *client.Client // of the tracker

	mu          sync.Mutex
	fault       func(*http.Request) registryserver.Fault
	trackerDown bool
}

// NewRegion runs a region until the test ends.
func NewRegion(t *testing.T) *Region {
	t.Helper()
	r := &Region{T: t}
	var err error
	// Without a folder, distribution copies all of an upload again for each 32 KiB that arrive.
	r.Registry, err = registryserver.New(registryserver.Config{Dir: scratch.Dir(t), Faults: r.faults})
	if err != nil {
		t.Fatal(err)
	}
	run(t, r.Registry.Run)
	server, err := tracker.New(tracker.Config{
		Lease:  lease.Config{Interval: 20 * time.Millisecond, IdleInterval: 50 * time.Millisecond},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	handler := server.Handler()
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		down := r.trackerDown
		r.mu.Unlock()
		if down {
			http.Error(w, "out of order", http.StatusServiceUnavailable)
			return
		}
		handler.ServeHTTP(w, req)
	}))
	t.Cleanup(web.Close)
	r.Tracker = web.URL
	r.Control = r.NewClient()
	return r
}

// run runs a server until the test ends.
func run(t *testing.T, serve func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := wait.Receive(t, "the end of the server", done); err != nil {
			t.Error(err)
		}
	})
}

// NewClient returns a client of the tracker.
func (r *Region) NewClient() *client.Client {
	r.T.Helper()
	c, err := client.New(client.Config{URL: r.Tracker})
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(c.Close)
	return c
}

func (r *Region) faults(req *http.Request) registryserver.Fault {
	r.mu.Lock()
	fault := r.fault
	r.mu.Unlock()
	if fault == nil {
		return registryserver.Fault{}
	}
	return fault(req)
}

// SetFault makes the registry answer requests with faults. nil ends that.
func (r *Region) SetFault(fault func(*http.Request) registryserver.Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fault = fault
}

// RegistryDown is a fault: the registry answers nothing.
func RegistryDown(*http.Request) registryserver.Fault {
	return registryserver.Fault{Status: http.StatusServiceUnavailable}
}

// RegistryRefuses is a fault: the registry gives nothing to anybody.
func RegistryRefuses(*http.Request) registryserver.Fault {
	return registryserver.Fault{Status: http.StatusForbidden}
}

// WrongByte returns a fault: every answer with bytes of the blob has one wrong byte.
func WrongByte(d digest.Digest) func(*http.Request) registryserver.Fault {
	return func(req *http.Request) registryserver.Fault {
		return registryserver.Fault{Flip: BlobOf(req) == d.String() && req.Method == http.MethodGet, At: 1}
	}
}

// BlobOf returns the digest in a request for a blob, and "" for other requests.
func BlobOf(req *http.Request) string {
	_, d, _ := strings.Cut(req.URL.Path, "/blobs/")
	return d
}

// SetTrackerDown makes the tracker answer nothing, or ends that.
func (r *Region) SetTrackerDown(down bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trackerDown = down
}

// Host returns the registry's name in references.
func (r *Region) Host() string { return r.Registry.Addr().String() }

// Reference returns a reference to a tag in the registry.
func (r *Region) Reference(tag string) string { return r.Host() + "/" + Repository + ":" + tag }

// Repository is where Push and the other methods put images.
const Repository = "models/test"

// Desired returns a model that all nodes preload.
func (r *Region) Desired(tag string) wire.DesiredModel {
	return wire.DesiredModel{Name: tag, Reference: r.Reference(tag), AllNodes: true}
}

// Desire replaces the tracker's desired set.
func (r *Region) Desire(tags ...string) {
	r.T.Helper()
	var models []wire.DesiredModel
	for _, tag := range tags {
		models = append(models, r.Desired(tag))
	}
	r.DesireModels(models...)
}

// DesireModels replaces the tracker's desired set.
func (r *Region) DesireModels(models ...wire.DesiredModel) {
	r.T.Helper()
	if err := r.Control.SetDesired(wait.Context(r.T), wire.Desired{Models: models}); err != nil {
		r.T.Fatal(err)
	}
}

// OpenStore opens the store of a node in dir, with the peer's default for digests.
func OpenStore(t *testing.T, dir string, quota int64) *store.Store {
	t.Helper()
	s, err := store.Open(t.Context(), store.Config{Dir: filepath.Join(dir, "store"), Quota: quota, DigestsOnDemand: true, HugePages: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { Unlock(t, dir) })
	return s
}

// NewSwarm returns the swarm client of node i. Each node has its own loopback address, because peers are banned by IP.
func NewSwarm(t *testing.T, i int, wait func(context.Context, int) error) *swarm.Client {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", fmt.Sprintf("127.0.0.%d:0", 10+i))
	if err != nil {
		t.Fatal(err)
	}
	c, err := swarm.New(swarm.Config{Listener: listener, Logger: slog.New(slog.DiscardHandler), Wait: wait})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Images is how containerd's requests reach a node (pullthrough.Server).
type Images interface {
	OpenBlob(ctx context.Context, upstream, repository string, d digest.Digest, authorization string) (pullapi.Blob, string, error)
}

// ReadBlob reads n bytes at off of a blob in the registry, as package endpoint does. from says where they came from.
func (r *Region) ReadBlob(ctx context.Context, images Images, d digest.Digest, off, n int64) (content []byte, from string, err error) {
	blob, from, err := images.OpenBlob(ctx, r.Host(), Repository, d, "")
	if err != nil {
		return nil, from, err
	}
	defer blob.Close()
	if err := blob.Wait(ctx, off); err != nil {
		return nil, from, err
	}
	var out bytes.Buffer
	err = blob.CopyRange(ctx, &out, off, n)
	return out.Bytes(), from, err
}

// Until waits for what other goroutines are about to do. missing returns what is not done yet, or "".
func Until(t *testing.T, missing func() string) {
	t.Helper()
	wait.Until(t, func() error {
		if why := missing(); why != "" {
			return errors.New(why)
		}
		return nil
	})
}
