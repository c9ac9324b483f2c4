// Package tracker knows which node has which piece of every blob, and which models nodes should have.
//
// There is one tracker in each region. It serves three purposes:
//
//   - Nodes announce which pieces of a blob they have. The tracker answers with peers to connect to, and with
//     the pieces that the node should fetch (swarm.go, peers.go, package lease).
//   - The controller of each cluster writes a desired set. The tracker chooses the nodes that preload each model
//     (preload.go), and each node long-polls the models that it should have (desired.go). Mirrors say which
//     images its tags name (lookups.go).
//   - Nodes report their progress. Controllers long-poll a summary of it (progress.go, status.go). The answer to a
//     report names a neighbour to try (ring.go), and other peers with the node's name (senders.go).
//
// Clusters share the pieces of blobs, and nothing else. All messages are in package tracker/wire.
//
// The tracker keeps everything in memory, and limits its memory use. Nodes and controllers resend their state, so a
// restarted tracker soon knows everything again. The tracker leases no pieces until all nodes have had time to do that.
// Otherwise each restart would fetch all missing pieces from the mirror again (grace.go).
//
// cmd/shoal creates a Server, serves its Handler with mutual TLS, and calls Run.
package tracker

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/tracker/internal/delta"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Config configures a Server. With the zero value, every client may do everything, which is meant for tests.
type Config struct {
	// Identify returns who sent a request (certs.From). nil means that identities are not checked.
	Identify func(*http.Request) (certs.Identity, bool)
	// Lease limits how many pieces a node may lease, and sets how often nodes announce themselves.
	Lease lease.Config
	// MaxSwarms limits the number of swarms. The tracker checks all of them every second. The default is 65,536, which is
	// enough for 300 models with 200 layers each.
	MaxSwarms int
	// SwarmBytes limits the memory for swarms. A swarm of 2,500 pieces (a layer of 5 GB) needs 56 KB, and 4 KB for each of
	// its nodes. The default is 4 GiB, which is enough for 200 such layers on 5,000 nodes.
	SwarmBytes int64
	// MaxNodes limits the number of live nodes in a swarm, and the number of nodes that report their progress. The default
	// is 5,000, the size of the largest Kubernetes clusters. The reports of mirrors do not count.
	MaxNodes int
	// MaxModels limits the models in the desired set of each cluster. The default is 10,000. Each node
	// gets 35 bytes for each of them when it starts.
	MaxModels int
	// HashCacheBytes limits the memory for hash layers. The default is 64 MiB, which is enough for 1 TiB of models.
	HashCacheBytes int64
	// Registerer receives the metrics. nil means that they are not published.
	Registerer prometheus.Registerer
	// Logger logs state changes. nil means slog.Default.
	Logger *slog.Logger
	// Version is the release of this program, for wire.NodesReply.
	Version string
	// Now returns the current time. nil means time.Now.
	Now func() time.Time
	// Rand determines the epoch and the order of equally near peers. nil means crypto/rand. A simulation sets a
	// deterministic reader.
	Rand io.Reader
}

// DefaultConfig returns the Config that the zero value stands for.
func DefaultConfig() Config { return Config{}.withDefaults() }

func (c Config) withDefaults() Config {
	d := lease.DefaultConfig()
	if c.Lease.Interval <= 0 {
		c.Lease.Interval = d.Interval
	}
	if c.Lease.IdleInterval <= 0 {
		c.Lease.IdleInterval = d.IdleInterval
	}
	if c.MaxSwarms <= 0 {
		c.MaxSwarms = 1 << 16
	}
	if c.SwarmBytes <= 0 {
		c.SwarmBytes = 4 << 30
	}
	if c.MaxNodes <= 0 {
		c.MaxNodes = 5000
	}
	if c.MaxModels <= 0 {
		c.MaxModels = 10_000
	}
	if c.HashCacheBytes <= 0 {
		c.HashCacheBytes = 64 << 20
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Rand == nil {
		c.Rand = rand.Reader
	}
	return c
}

const (
	// expiryInterval is how often the tracker removes expired state.
	expiryInterval = time.Second
	// keepEmptySwarm is how long a swarm without nodes is kept. Its counts show how the distribution went.
	keepEmptySwarm = 10 * time.Minute
	// keepProgress is how long a progress report is kept.
	keepProgress = 2 * time.Minute
	// keepDesired is how long the desired set of a cluster is kept if its controller is silent. After that long, the
	// cluster has probably been removed.
	keepDesired = 24 * time.Hour
)

// Keys of log attributes.
const (
	keyDigest = "digest"
	keyPeer   = "peer"
	keyBytes  = "bytes"
)

// Server is a tracker. New creates it.
type Server struct {
	cfg     Config
	log     *slog.Logger
	epoch   string
	secret  string // determines the order of equally near peers
	metrics *metrics
	grace   grace
	pauses  patience.Pauses

	mu     sync.Mutex
	swarms map[swarmID]*swarm
	budget budget

	hashes     *hashCache
	desired    desiredSets
	progress   progressReports
	senders    senders
	statuses   statuses
	choosing   sync.Mutex // the first choice for hundreds of models takes a second, and is made once
	lastChoice choiceInputs
	replacing  sync.RWMutex // keeps answerLookups from putting back a set that was just replaced

	setBases    bases[delta.Set]
	reportBases bases[wire.Progress]
	batchBases  bases[batch]
	viewBases   bases[[]viewHashes]

	stopOnce sync.Once
	stopped  chan struct{} // closed when Run ends, to end all long polls
}

// New returns a Server. It fails if a metric cannot be registered, or if Config.Rand returns an error.
func New(cfg Config) (*Server, error) {
	cfg = cfg.withDefaults()
	var random [32]byte
	if _, err := io.ReadFull(cfg.Rand, random[:]); err != nil {
		return nil, fmt.Errorf("tracker epoch: %w", err)
	}
	s := &Server{
		cfg:     cfg,
		log:     cfg.Logger,
		epoch:   hex.EncodeToString(random[:16]),
		secret:  string(random[16:]),
		metrics: newMetrics(),
		grace:   grace{interval: cfg.Lease.Interval, idleInterval: cfg.Lease.IdleInterval + time.Second},
		swarms:  map[swarmID]*swarm{},
		budget:  budget{limit: cfg.SwarmBytes, used: map[string]int64{}},
		hashes:  newHashCache(cfg.HashCacheBytes),
		stopped: make(chan struct{}),
	}
	s.desired.sets, s.desired.changed = map[string]*desiredSet{}, make(chan struct{})
	s.progress.nodes, s.progress.faults = map[nodeID]*report{}, map[nodeID]map[string]time.Time{}
	s.progress.refused = map[nodeID]time.Time{}
	s.statuses.clusters = map[string]*clusterStatus{}
	if cfg.Registerer != nil {
		if err := s.metrics.register(cfg.Registerer); err != nil {
			return nil, fmt.Errorf("tracker metrics: %w", err)
		}
	}
	return s, nil
}

// Handler returns the handler of the API that package tracker/wire describes. The HTTP server must not set ReadTimeout or
// WriteTimeout, because they would end long polls, which take up to wire.MaxWait. The handler itself limits the size of
// bodies and the time to read them. The server should set ReadHeaderTimeout.
func (s *Server) Handler() http.Handler {
	everyone := []certs.Role(nil)
	downloaders := []certs.Role{certs.Node, certs.Mirror}
	mux := http.NewServeMux()
	mux.Handle("POST "+wire.SwarmsPath+"/{key}/announce", s.handle(s.announce, downloaders...))
	mux.Handle("PATCH "+wire.SwarmsPath, s.handle(s.patchBatch, downloaders...))
	// Nodes may not list the swarms. A key contains the pieces root, and whoever knows it can join the swarm and read the
	// blob. Nodes get it only from the manifest.
	mux.Handle("GET "+wire.SwarmsPath, s.handle(s.listSwarms, certs.Controller, certs.Client))
	mux.Handle("GET "+wire.HashesPath+"/{key}", s.handle(s.getHashes, everyone...))
	mux.Handle("PUT "+wire.HashesPath+"/{key}", s.handle(s.putHashes, certs.Node, certs.Mirror, certs.Controller))
	mux.Handle("GET "+wire.DesiredPath, s.handle(s.getDesired, everyone...))
	mux.Handle("GET "+wire.ModelPath, s.handle(s.getModel, everyone...))
	mux.Handle("GET "+wire.SelectionPath, s.handle(s.getSelection, certs.Node))
	mux.Handle("PATCH "+wire.DesiredPath, s.handle(s.patchDesired, certs.Controller))
	// Nodes may not read the progress. In a large cluster, the reply is megabytes long, and a node could request it on
	// all of its connections at the same time.
	mux.Handle("GET "+wire.ProgressPath, s.handle(s.getProgress, certs.Controller, certs.Client))
	mux.Handle("GET "+wire.StatusPath, s.handle(s.getStatus, certs.Controller))
	mux.Handle("GET "+wire.HoldersPath, s.handle(s.getHolders, certs.Controller, certs.Client))
	mux.Handle("GET "+wire.DraftsPath+"/{id}", s.handle(s.getDraftHolders, certs.Controller))
	mux.Handle("GET "+wire.NodesPath, s.handle(s.getNodes, certs.Controller, certs.Client))
	mux.Handle("PATCH "+wire.ProgressPath, s.handle(s.patchProgress, downloaders...))
	return mux
}

// Run removes expired state until ctx ends. It then answers all long polls, so that the HTTP server can shut down.
func (s *Server) Run(ctx context.Context) error {
	defer s.stopOnce.Do(func() { close(s.stopped) })
	s.pauses.Watch()
	defer s.pauses.Stop()
	for range concurrent.Ticks(ctx, expiryInterval, nil) {
		s.expire()
	}
	return nil
}

// expire removes lost nodes, empty swarms, and old reports and desired sets. It then updates the choice of nodes to
// preload.
func (s *Server) expire() {
	now := s.cfg.Now()
	for _, sw := range s.allSwarms() {
		if sw.expire(now.Add(-keepEmptySwarm)) {
			s.removeSwarm(sw)
		}
	}
	s.metrics.progressNodes.Set(float64(s.progress.expire(now.Add(-keepProgress))))
	s.metrics.desiredModels.Set(float64(s.desired.expire(now.Add(-keepDesired))))
	s.senders.expire(now)
	s.setBases.expire(now.Add(-keepDesired))
	s.reportBases.expire(now.Add(-keepProgress))
	s.batchBases.expire(now.Add(-keepProgress))
	s.viewBases.expire(now.Add(-keepProgress))
	s.statuses.keepOnly(func(cluster string) bool { return s.desired.get(cluster) != nil })
	s.updatePreloadNodes()
}

// noteContact tells the grace period that a node or controller has called. epoch is the epoch that the caller knows, or ""
// if it knows none.
func (s *Server) noteContact(isAnnounce bool, epoch string) {
	s.grace.noteContact(s.cfg.Now(), isAnnounce, epoch != "" && epoch != s.epoch)
}
