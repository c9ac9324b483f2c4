package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/format"
	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Config configures a Mirror. Dir is required, and so is one of Upstreams and Tracker.
type Config struct {
	// Dir is the folder for blobs, manifests and tags. Only one process can use it at a time.
	Dir string
	// Upstreams are the configured registries. The mirror also reads from registries that ModelReplicas name; see
	// Tracker.
	Upstreams []Upstream
	// Quota is how many bytes the mirror may store; 0 means no limit. The least recently used blobs are evicted
	// first, and those of desired models last. Blobs that do not fit pass through. A tenth of the quota, but at most 2 GiB, is for manifests.
	Quota int64
	// KeepFree is how many bytes of the file system have to stay free.
	KeepFree int64
	// Parallel is the maximum number of ranges of one blob that are read from upstream at once. The mirror uses
	// several only if that is faster. 0 means 4. All blobs of an upstream together have at most 4 times as many.
	Parallel int
	// RangeSize is the length in bytes of a blob's first range. It also limits ranges that are read out of order. 0
	// means 8 MiB.
	RangeSize int64
	// TagTTL is how long the mirror uses a tag without asking upstream whether it has moved; 0 means 30 s.
	TagTTL time.Duration
	// Retry says how requests for blobs are retried. The zero value means registry.DefaultRetry, which outlasts the
	// restart of a registry. Requests for manifests are tried at most 3 times, because the last known manifest can be
	// used instead.
	Retry registry.Retry
	// Stall is how long upstream may send no byte of a blob before the request is retried; 0 means 30 s.
	Stall time.Duration
	// Tracker names the models that the clusters' nodes need, and the registries that have them. The mirror prefers to keep
	// the blobs of these models. It reads from these registries by HTTPS, unless Upstreams or Reach says otherwise. Nodes
	// may use the mirror's credentials only for these models.
	//
	// Without a Tracker, no blob is kept for a model: if space is needed, the least recently used ones are removed. Nodes
	// may then read everything that the mirror can read.
	Tracker Tracker
	// Name distinguishes the mirrors of a region in their reports to the tracker. It may be empty if there is only one.
	Name string
	// ACR finds temporary credentials for replicas that name an instance of Alibaba Cloud Container Registry. It may
	// be nil.
	ACR ACR
	// ECR finds temporary credentials for replicas that may use the mirror's role for Amazon ECR. It gets
	// the host in image references, and must return none for other registries. It may be nil.
	ECR auth.CredentialFunc
	// Reach gives other addresses for registries that replicas name. Of its values only Registry, PlainHTTP and TLS
	// are used.
	Reach map[string]Upstream
	// Identify returns who sent a request (certs.From). If it is nil, the mirror serves everyone, which is meant for
	// trying Shoal out.
	Identify func(*http.Request) (certs.Identity, bool)
	// Registerer registers the metrics; it may be nil.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.Parallel <= 0 {
		c.Parallel = 4
	}
	if c.RangeSize <= 0 {
		c.RangeSize = 8 << 20
	}
	if c.TagTTL <= 0 {
		c.TagTTL = 30 * time.Second
	}
	if c.Retry.Tries == 0 {
		c.Retry = registry.DefaultRetry()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// syncBytes is how many bytes a fill writes before it syncs them. At most this many are fetched again after a crash.
// Syncing 64 MiB at a time has negligible overhead.
const syncBytes = 64 << 20

// Mirror is a registry mirror. Its methods may be called by many goroutines while Run runs.
type Mirror struct {
	cfg       Config
	log       *slog.Logger
	metrics   *metrics
	paths     pullapi.Parser
	store     *store.Store
	manifests manifestStore
	upstreams *upstreams
	live      registry.Liveness // of all upstreams
	buffers   buffers
	runner    runner
	calls     sharedCalls
	segments  segmentCache
	rechecks  *rechecks
	reports   reports

	// Who may read what.
	desired        desiredImages
	logins         *logins
	readable       *recent.Map[objectKey, int64]        // what upstream let an account read, with a blob's size
	decisions      *recent.Map[decisionKey, account]    // the accounts that nodes use for desired images
	podReads       *recent.Map[podRead, account]        // what nodes read for Pods
	acceptedTokens *recent.Map[acceptedToken, struct{}] // tokens of Pods that upstream accepted
	failures       failures                             // what upstream refused, or failed to send
	loggedFailures *recent.Map[string, struct{}]        // causes of failures that were logged

	// Room on the disk.
	makingRoom    sync.Mutex                       // held from the choice of victims until their room is reserved
	unstored      *recent.Map[store.Key, struct{}] // see unstoredFor
	partialHashes *recent.Map[store.Key, *partialHash]
	sentBlobs     *recent.Map[store.Key, struct{}] // see noteSent
	windowMemory  *semaphore.Weighted
	fullness      fullness

	mu    sync.Mutex
	fills map[store.Key]*fill
	idle  []*fill // complete and without users; the longest idle comes first
}

const (
	// readableFor is how long the mirror remembers that upstream let an account read a blob or a manifest. Then it
	// asks again. The mirror has one copy for all repositories. Without asking, a client could read a blob through a
	// repository that does not have it, or an image that was made private.
	readableFor = time.Minute
	maxReadable = 1 << 16
	// maxIdle is how many blobs stay open after their last use. Opening a blob reads its records from disk.
	maxIdle = 64
)

// New opens the mirror in cfg.Dir. Requests are answered once Run runs. Call Close after Run has returned. The error
// may be store.ErrLocked.
func New(cfg Config) (*Mirror, error) {
	cfg = cfg.withDefaults()
	if len(cfg.Upstreams) == 0 && cfg.Tracker == nil {
		return nil, errors.New("mirror: no upstream registry is configured, and no tracker that names some")
	}
	m := &Mirror{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(), paths: pullapi.NewParser(),
		runner:   runner{queued: make(chan struct{}, 1)},
		rechecks: newRechecks(),
		logins:   newLogins(cfg.ECR),
		fills:    map[store.Key]*fill{},

		readable:       recent.New[objectKey, int64](readableFor, maxReadable),
		decisions:      recent.New[decisionKey, account](decisionFor, maxDecisions),
		podReads:       recent.New[podRead, account](podReadFor, maxPodReads),
		acceptedTokens: recent.New[acceptedToken, struct{}](tokenAcceptedFor, maxAcceptedTokens),
		loggedFailures: recent.New[string, struct{}](time.Minute, 64),
		unstored:       recent.New[store.Key, struct{}](unstoredFor, 1<<14),
		partialHashes:  recent.New[store.Key, *partialHash](partialHashFor, maxPartialHashes),
		sentBlobs:      recent.New[store.Key, struct{}](24*time.Hour, 1<<14),
		windowMemory:   semaphore.NewWeighted(windowMemory),
		desired: desiredImages{
			file: filepath.Join(cfg.Dir, "desired.json"), taggedBefore: map[Repository][]digest.Digest{}, contents: map[Repository]map[digest.Digest]bool{},
		},
	}
	m.upstreams = &upstreams{open: m.openUpstream, reach: cfg.Reach, file: filepath.Join(cfg.Dir, "registries.json"), byName: map[string]*upstream{}}
	for _, u := range cfg.Upstreams {
		if err := m.upstreams.addConfigured(u); err != nil {
			return nil, fmt.Errorf("mirror: %w", err)
		}
	}
	if cfg.Registerer != nil {
		if err := m.metrics.register(cfg.Registerer); err != nil {
			return nil, fmt.Errorf("mirror: %w", err)
		}
	}
	if err := m.openFolders(); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	return m, nil
}

// folderFormat is the version of the mirror's folder. firstlayout.go reads version 1.
var folderFormat = format.Marker{Name: format.File, Version: 2}

// openFolders opens everything that the mirror has on disk.
func (m *Mirror) openFolders() error {
	if err := os.MkdirAll(m.cfg.Dir, 0o700); err != nil {
		return err
	}
	if err := folderFormat.Claim(m.cfg.Dir); err != nil {
		return err
	}
	forManifests := manifestQuota(m.cfg.Quota)
	var err error
	if m.manifests, err = openManifestStore(filepath.Join(m.cfg.Dir, "manifests"), forManifests); err != nil {
		return err
	}
	if err := errors.Join(m.upstreams.load(), m.desired.load()); err != nil {
		m.log.Warn("cannot restore the saved desired set; the tracker will send it again", slog.Any("error", err))
	}
	forBlobs := m.cfg.Quota
	if forBlobs > 0 {
		forBlobs -= forManifests
	}
	m.store, err = store.Open(context.Background(), store.Config{
		Dir: filepath.Join(m.cfg.Dir, "store"), Quota: forBlobs, KeepFree: m.cfg.KeepFree, SyncBytes: syncBytes, Logger: m.log,
	})
	return err
}

// Run runs the fills and follows the tracker until ctx ends. When ctx ends, running fills stop: what they wrote is
// kept, and their readers get ErrStopped.
func (m *Mirror) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loops.Go(func() { m.forgetLoginsLoop(ctx) })
	loops.Go(func() { m.enforceLimitsLoop(ctx) })
	if m.cfg.Tracker == nil {
		// The mirror may have had a tracker when it last ran.
		nothing := wire.DesiredReply{}
		if err := errors.Join(m.serveDesired(nothing), m.pinDesired(ctx, nothing)); err != nil {
			return err
		}
		m.runner.run(ctx)
		return nil
	}
	loops.Go(func() { m.followTracker(ctx) })
	loops.Go(func() { m.reportLoop(ctx) })
	m.runner.run(ctx)
	return nil
}

// Close closes the store. Call it after Run has returned and the last request was answered.
func (m *Mirror) Close() error {
	m.closeIdleBlobs(0)
	m.upstreams.close()
	return m.store.Close()
}

// chooseUpstream returns the name of the upstream that a request selects with containerd's parameter ns. The parameter
// can be missing if exactly one upstream is configured.
func (m *Mirror) chooseUpstream(ns string) (string, error) {
	if ns == "" && len(m.cfg.Upstreams) == 1 {
		return m.cfg.Upstreams[0].Name, nil
	}
	_, err := m.upstreams.find(ns)
	return ns, err
}
