package fill

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Config configures a Cache. Pointers are required unless they say otherwise. Fields without a comment are those of
// mirror.Config, with their defaults applied.
type Config struct {
	Dir, Name              string
	Quota, KeepFree        int64
	Parallel               int
	RangeSize, DraftMemory int64
	Logger                 *slog.Logger

	// Store holds the blobs. Its pins say which blobs desired models need.
	Store Store
	// Health knows whether the disk of Store fails. It may be nil.
	Health *cachedisk.Health
	// Manifests and Notes remember who may read which blob.
	Manifests *manifests.Cache
	Notes     manifests.Store
	// Upstreams, Failures and Runner are shared with the rest of the mirror.
	Upstreams *upstreams.Set
	Failures  *upstreams.Failures
	Runner    *background.Runner
	Metrics   Metrics
}

// Store is the part of store.Store that a Cache uses.
type Store interface {
	OpenBlob(ctx context.Context, key store.Key) (*store.Blob, error)
	CreateBlob(ctx context.Context, spec store.Spec) (*store.Blob, error)
	CreateScratch(ctx context.Context, size int64) (*store.Scratch, error)
	RemoveBlob(key store.Key) error
	Blobs() []store.BlobInfo
	VerifiedSize(key store.Key) (int64, bool)
	Headroom() (int64, error)
	Pins() map[string][]digest.Digest
}

// Metrics are described in docs/monitoring.md#metrics.
type Metrics struct {
	UpstreamBytes, SentBytes, PassedBytes, EvictedBytes prometheus.Counter
	Requests                                            *prometheus.CounterVec // by result
	Fills                                               prometheus.Counter
	FillsEnded                                          *prometheus.CounterVec // by result
	Filling                                             prometheus.Gauge
}

// Cache has the blobs of a mirror. It is safe for concurrent use.
type Cache struct {
	cfg      Config
	log      *slog.Logger
	metrics  Metrics
	store    Store
	health   *cachedisk.Health
	buffers  buffers
	segments *lru.Cache[segmentKey, model.Segment]
	records  *records // the progress of drafts
	rechecks *rechecks
	load     load
	meters   *lru.Cache[string, *meters] // by HOST/REPOSITORY

	// Room on the disk.
	makingRoom       sync.Mutex                       // held from the choice of victims until their room is reserved
	unstored         *recent.Map[store.Key, struct{}] // see unstoredFor
	partialHashes    *recent.Map[store.Key, *partialHash]
	windowMemory     *semaphore.Weighted
	fileWindowMemory *semaphore.Weighted
	draftMemory      *draftMemory
	fullness         fullness

	mu    sync.Mutex
	fills map[store.Key]*fill
	idle  []*fill // complete and without users; the longest idle comes first
}

// New returns a Cache.
func New(cfg Config) *Cache {
	segments, _ := lru.New[segmentKey, model.Segment](cachedSegments) // fails only without a size
	byRepository, _ := lru.New[string, *meters](wire.MaxFlows)
	return &Cache{
		cfg: cfg, log: cfg.Logger, metrics: cfg.Metrics, store: cfg.Store, rechecks: newRechecks(), fills: map[store.Key]*fill{},
		unstored:         recent.New[store.Key, struct{}](unstoredFor, 1<<14),
		partialHashes:    recent.New[store.Key, *partialHash](partialHashFor, maxPartialHashes),
		health:           cmp.Or(cfg.Health, new(cachedisk.Health)),
		segments:         segments,
		meters:           byRepository,
		records:          &records{dir: filepath.Join(cfg.Dir, "drafts"), log: cfg.Logger, runner: cfg.Runner, ignored: map[recordFile]bool{}},
		windowMemory:     semaphore.NewWeighted(windowMemory),
		fileWindowMemory: semaphore.NewWeighted(fileWindowMemory),
		draftMemory:      newDraftMemory(cfg.DraftMemory),
	}
}

// CloseIdle closes all blobs without users.
func (c *Cache) CloseIdle() { c.closeIdleBlobs(0) }

// State describes an open blob.
type State struct {
	// Users counts its readers and its transfer. Waiting is how many readers wait for bytes, or use its window.
	Users, Waiting int
	// Stored is how many bytes from its start on are on disk. Complete means that all are, and were verified.
	Stored   int64
	Complete bool
}

// State describes a blob. ok is false unless the blob is open or being opened.
func (c *Cache) State(key store.Key) (s State, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.fills[key]
	if f == nil {
		return s, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	s = State{Users: f.users, Waiting: len(f.waiters), Complete: f.complete}
	switch {
	case f.complete:
		s.Stored = f.size
	case f.plan != nil:
		s.Stored = f.plan.writtenUntil(0, f.size)
	case f.window != nil:
		f.window.mu.Lock()
		defer f.window.mu.Unlock()
		s.Waiting = len(f.window.plan.readers)
	}
	return s, true
}
