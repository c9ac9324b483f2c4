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
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/access"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/internal/sharedendpoint"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Config configures a Mirror. Dir is required, and so is one of Upstreams, Tracker and SharedEndpoint.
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
	// several only if that is faster. 0 means 64, which is also the limit for all blobs of an upstream
	// together, unless Parallel is higher.
	Parallel int
	// RangeSize is the length in bytes of a blob's first range. It also limits ranges that are read out of order. 0
	// means 8 MiB.
	RangeSize int64
	// TagTTL is how long the mirror uses a tag without asking upstream whether it has moved; 0 means 30 s. It
	// does not apply to the pulls of containerd.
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
	// Version is the release of this program, for these reports.
	Version string
	// ACR finds temporary credentials for replicas that name an instance of Alibaba Cloud Container Registry. It may
	// be nil.
	ACR ACR
	// ECR finds temporary credentials for replicas that may use the mirror's role for Amazon ECR. It gets
	// the host in image references, and must return none for other registries. It may be nil.
	ECR auth.CredentialFunc
	// Reach gives other addresses for registries that replicas name. Of its values only Registry, PlainHTTP and TLS
	// are used.
	Reach map[string]Upstream
	// Drafts is the controller that serves the drafts of models, or nil. Only Registry, PlainHTTP, TLS and OwnTLS are used.
	Drafts *Upstream
	// DraftMemory is how many bytes of drafts may be in memory. Models share it. A file takes up to 1 GiB, and needs half
	// of that. If other models leave too little, the file is stored.
	DraftMemory int64
	// SharedEndpoint turns SharedHandler on. It may be nil.
	SharedEndpoint *SharedEndpoint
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
		c.Parallel = 64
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
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	paths   pullapi.Parser
	runner  *background.Runner
	reports reports
	images  atomic.Pointer[map[desiredImage]imageBlobs] // see knownImages
	readers readers

	prefetched prefetched

	logins        *upstreams.Logins
	upstreams     *upstreams.Set
	failures      upstreams.Failures // what upstream refused, or failed to send
	health        *cachedisk.Health
	store         *cachedisk.Store
	manifestStore manifests.Store
	manifests     *manifests.Cache
	blobs         *fill.Cache
	access        *access.Checker
	shared        *sharedendpoint.Endpoint // may be nil
	// The desired set has its own writer, so that a withdrawn permission never queues behind manifests.
	desiredWriter, manifestWriter *background.Files

	trackerAsked   atomic.Pointer[time.Time]     // when awaitDesired last asked the tracker and got an answer
	loggedFailures *recent.Map[string, struct{}] // causes of failures that were logged
}

// New opens the mirror in cfg.Dir. Requests are answered once Run runs. Call Close after Run has returned. The error
// may be store.ErrLocked. A disk that fails is no error: the mirror works without it, and reports that.
func New(cfg Config) (*Mirror, error) {
	cfg = cfg.withDefaults()
	if len(cfg.Upstreams) == 0 && cfg.Tracker == nil && cfg.SharedEndpoint == nil {
		return nil, errors.New("mirror: no upstream registry is configured, and no tracker that names some")
	}
	if cfg.Dir == "" {
		return nil, errors.New("mirror: no folder given")
	}
	m := &Mirror{
		health: &cachedisk.Health{Mirror: cfg.Name, Dir: cfg.Dir},
		cfg:    cfg, log: cfg.Logger, metrics: newMetrics(), paths: pullapi.NewParser(),
		runner: background.NewRunner(), logins: upstreams.NewLogins(cfg.ECR), loggedFailures: recent.New[string, struct{}](time.Minute, 64),
		desiredWriter: background.NewFiles(cfg.Logger), manifestWriter: background.NewFiles(cfg.Logger),
	}
	noteError := func(err error) { _ = m.health.Note(err) } // watchDisk reports it
	m.desiredWriter.OnError, m.manifestWriter.OnError = noteError, noteError
	m.trackerAsked.Store(new(time.Time))
	var err error
	m.upstreams, err = upstreams.NewSet(upstreams.SetConfig{
		Upstreams: cfg.Upstreams, Reach: cfg.Reach, Drafts: cfg.Drafts,
		Parallel: cfg.Parallel, Retry: cfg.Retry, Stall: cfg.Stall, ACR: cfg.ACR,
		ChecksNodes: cfg.Tracker != nil && cfg.Identify != nil,
		Logins:      m.logins, File: filepath.Join(cfg.Dir, "registries.json"), Writer: m.desiredWriter,
	})
	if err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	if cfg.Registerer != nil {
		if err := m.metrics.register(cfg.Registerer); err != nil {
			return nil, fmt.Errorf("mirror: %w", err)
		}
	}
	if err := m.openFolders(); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	m.connectParts()
	if err := m.openSharedEndpoint(); err != nil {
		return nil, errors.Join(fmt.Errorf("shared endpoint: %w", err), m.store.Close())
	}
	if err := errors.Join(m.upstreams.Load(), m.access.Load()); err != nil {
		m.log.Warn("cannot restore the saved desired set; the tracker will send it again", slog.Any("error", err))
	}
	return m, nil
}

// connectParts makes the parts that work on the open folders.
func (m *Mirror) connectParts() {
	cfg := m.cfg
	m.manifests = manifests.New(manifests.Config{
		Store: m.manifestStore, Upstreams: m.upstreams, Failures: &m.failures, Runner: m.runner, TagTTL: cfg.TagTTL,
		Requests: m.metrics.manifestRequests, StaleTags: m.metrics.staleTags, Logger: m.log,
	})
	m.blobs = fill.New(fill.Config{
		Dir: cfg.Dir, Name: cfg.Name, Quota: cfg.Quota, KeepFree: cfg.KeepFree, Parallel: cfg.Parallel, RangeSize: cfg.RangeSize,
		DraftMemory: cfg.DraftMemory, Store: m.store, Health: m.health, Manifests: m.manifests, Notes: m.manifestStore,
		Upstreams: m.upstreams, Failures: &m.failures, Runner: m.runner, Metrics: m.metrics.Metrics, Logger: m.log,
	})
	rules := access.Config{
		File: filepath.Join(cfg.Dir, "desired.json"), Writer: m.desiredWriter,
		Upstreams: m.upstreams, Logins: m.logins, Manifests: m.manifests, Blobs: m.blobs,
	}
	if cfg.Tracker != nil {
		rules.AwaitDesired = m.awaitDesired
	}
	m.access = access.New(rules)
}

// folderFormat is the version of the mirror's folder. internal/manifests/firstlayout.go reads version 1.
var folderFormat = format.Marker{Name: format.File, Version: 2}

// openFolders opens everything that the mirror has on disk, as far as the disk works.
func (m *Mirror) openFolders() error {
	if err := folderFormat.Check(m.cfg.Dir); errors.Is(err, format.ErrNewer) { // before any folder is created in it
		return err
	}
	forManifests, forBlobs := manifestQuota(m.cfg.Quota), m.cfg.Quota
	if forBlobs > 0 {
		forBlobs -= forManifests + m.cfg.notesQuota()
	}
	// makeFolders meets an error again.
	m.manifestStore, _ = manifests.OpenStore(filepath.Join(m.cfg.Dir, "manifests"), forManifests, m.manifestWriter)
	m.store = &cachedisk.Store{Config: store.Config{
		Dir: filepath.Join(m.cfg.Dir, "store"), Quota: forBlobs, KeepFree: m.cfg.KeepFree, SyncBytes: syncBytes, Logger: m.log,
	}}
	err := m.makeFolders(context.Background())
	if _, isOfDisk := errors.AsType[syscall.Errno](err); isOfDisk {
		_ = m.health.Fail(err) // watchDisk reports it, and tries again
		return nil
	}
	return err
}

// makeFolders creates the folders that are missing, and opens the store unless it is open.
func (m *Mirror) makeFolders(ctx context.Context) error {
	if err := os.MkdirAll(m.cfg.Dir, 0o700); err != nil {
		return err
	}
	if err := folderFormat.Claim(m.cfg.Dir); err != nil {
		return err
	}
	if err := m.manifestStore.MakeFolders(); err != nil {
		return err
	}
	if err := m.store.Open(ctx); err != nil {
		return err
	}
	return os.MkdirAll(m.store.Config.Dir, 0o755)
}

// Run runs the fills and follows the tracker until ctx ends. When ctx ends, running fills stop: what they wrote is
// kept, and their readers get ErrStopped.
func (m *Mirror) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loops.Go(func() { m.logins.Run(ctx, m.access.UsesAccount) })
	loops.Go(func() { m.enforceLimitsLoop(ctx) })
	if m.cfg.Tracker == nil {
		// The mirror may have had a tracker when it last ran.
		nothing := wire.DesiredReply{}
		if err := errors.Join(m.serveDesired(nothing), m.pinDesired(ctx, nothing)); err != nil {
			return err
		}
		m.blobs.RemoveEndedDrafts()
		m.runner.Run(ctx)
		return nil
	}
	loops.Go(func() { m.followTracker(ctx) })
	loops.Go(func() { m.reportLoop(ctx) })
	m.runner.Run(ctx)
	return nil
}

// Close waits for the disk, and closes the store. Call it after Run has returned and the last request was answered.
func (m *Mirror) Close() error {
	m.blobs.CloseIdle()
	m.blobs.FlushDrafts()
	m.upstreams.Close()
	if m.shared != nil {
		m.shared.Close()
	}
	m.desiredWriter.Wait()
	m.manifestWriter.Wait()
	return m.store.Close()
}

// chooseUpstream returns the name of the upstream that a request selects with containerd's parameter ns. The parameter
// can be missing if exactly one upstream is configured.
func (m *Mirror) chooseUpstream(ns string) (string, error) {
	if ns == "" && len(m.cfg.Upstreams) == 1 {
		return m.cfg.Upstreams[0].Name, nil
	}
	_, err := m.upstreams.Find(ns)
	return ns, err
}
