package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/disk/hugepage"
)

// Config says where a store is and how much space it may take. Only Dir is required.
type Config struct {
	// Dir is the store's folder. It must be on one file system, because the store uses hard links.
	Dir string
	// Quota is the maximum total size of the blobs in bytes. 0 means no limit.
	Quota int64
	// KeepFree is how many bytes of the file system stay free. On a node, it must be more than the
	// kubelet's eviction threshold. Otherwise the kubelet would evict Pods because of Shoal's
	// files.
	KeepFree int64
	// SyncBytes is how many bytes are marked before a blob is synced. After a crash, the pieces that
	// were not synced are hashed again. 0 means 128 MiB. Every blob is also synced after syncEvery.
	SyncBytes int64
	// SyncFirst makes a model visible only when it is on the disk. It is for programs that read the folder of models
	// themselves: after a power failure, they may start before the store has hidden damaged files.
	SyncFirst bool
	// HugePages keeps new files in pages of 2 MiB where Linux offers them. It is for files that programs will map.
	HugePages bool
	// OpenFiles is the number of files that are kept open. 0 means 256.
	OpenFiles int
	// DigestsOnDemand computes the sha256 of a blob with a pieces root only for Blob.RequestDigest, Blob.VerifyDigest
	// and Blob.Scrub. Without it, the store hashes every blob while it arrives.
	DigestsOnDemand bool
	// PostponeDigests reports whether the CPUs are needed for something else than the sha256 of whole layers. Raw blobs
	// are hashed all the same, because nothing else verifies them. It is called without locks. nil means never.
	// Writing to the disk is postponed too, for up to syncEvery.
	PostponeDigests func() bool
	// Logger may be nil.
	Logger *slog.Logger
	// Pacer limits the writing and hashing in the background. nil means no limit.
	Pacer Pacer
	// Awaited reports whether a Pod or a person waits. The sha256 of layers is paced only while it returns false,
	// and never if it is nil. It is called without locks, for each MiB.
	Awaited func() bool
}

// Pacer slows down work that nobody waits for.
type Pacer interface {
	// WaitBackground waits until n bytes may be written or hashed.
	WaitBackground(ctx context.Context, n int) error
}

func (c Config) isUrgent() bool { return c.PostponeDigests != nil && c.PostponeDigests() }

func (c Config) withDefaults() Config {
	if c.SyncBytes <= 0 {
		c.SyncBytes = 128 << 20
	}
	if c.OpenFiles <= 0 {
		c.OpenFiles = 256
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Store is a folder with blobs and models. It is safe for concurrent use.
//
// Locks are taken in this order: spaceLock, modelsLock, mu.
type Store struct {
	cfg        Config
	log        *slog.Logger
	dirLock    *os.File
	blobsDir   string // paths
	recordsDir string
	modelsDir  string
	openFiles  *fileCache
	buffers    bufferPool
	hugePages  hugepage.Loader
	hashers    semaphore // half the CPUs, or of the container's limit, hash pieces; Pods need the others
	syncer     *syncer
	fsync      func(*os.File) error      // for the content of blobs and models; tests replace it
	lostWrite  atomic.Pointer[time.Time] // when the disk last lost one

	warnedOfCache atomic.Bool // see diskReader.readAt

	spaceLock  semaphore  // held while space is reserved or freed
	modelsLock sync.Mutex // guards the folder of models, pinsFile and the next three fields
	// pinsUnsaved is true if the last change of the pins could not be written.
	pinsUnsaved    bool
	pinsPostponed  bool // a change waits for savePostponedPins
	pinsSize       int  // of pinsFile, as last written
	pinsDue        chan struct{}
	stopSavingPins func()

	cachesLock sync.Mutex // held while a cache is written, compared or removed

	outside atomic.Int64 // see ReserveOutside

	mu     sync.Mutex
	closed bool
	blobs  map[Key]*blobEntry
	models map[digest.Digest]*modelRecord
	pins   map[digest.Digest]map[string]bool

	closing      map[Key]*Blob // see closing.go
	reservations map[*reservation]bool
	scratches    map[*Scratch]bool
	busyModels   concurrent.Locks[digest.Digest] // held while a model is made available
	// unpackLock is held during UnpackedModel.Unpack, which may take 100 MiB of memory.
	unpackLock semaphore
}

// Open opens the store in cfg.Dir and creates it if necessary. It removes what a killed process has
// left unfinished. It refuses the store of a newer release. The error may be ErrLocked.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if cfg.Dir == "" {
		return nil, errors.New("store: no folder given")
	}
	if err := folderFormat.Check(cfg.Dir); err != nil { // before any folder is created in it
		return nil, fmt.Errorf("store %w", err)
	}
	cfg = cfg.withDefaults()
	s := &Store{
		cfg: cfg, log: cfg.Logger,
		blobsDir:   filepath.Join(cfg.Dir, "blobs"),
		recordsDir: filepath.Join(cfg.Dir, "records"),
		modelsDir:  filepath.Join(cfg.Dir, "models"),
		openFiles:  newFileCache(cfg.OpenFiles),
		hashers:    make(semaphore, max(1, runtime.GOMAXPROCS(0)/2)),
		syncer:     newSyncer(cfg),
		fsync:      (*os.File).Sync,
		closing:    map[Key]*Blob{},
		blobs:      map[Key]*blobEntry{},
		models:     map[digest.Digest]*modelRecord{},
		pins:       map[digest.Digest]map[string]bool{},
		scratches:  map[*Scratch]bool{},
		spaceLock:  newMutex(), reservations: map[*reservation]bool{}, unpackLock: newMutex(),
	}
	if err := s.makeFolders(); err != nil {
		return nil, err
	}
	var err error
	s.dirLock, err = lockDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	if err := s.scanAll(ctx); err != nil {
		s.dirLock.Close()
		return nil, fmt.Errorf("store %s: %w", cfg.Dir, err)
	}
	if cfg.HugePages {
		s.probeHugePages()
	}
	s.syncer.stop = concurrent.Start(context.WithoutCancel(ctx), s.syncer.run)
	s.pinsDue = make(chan struct{}, 1)
	s.stopSavingPins = concurrent.Start(context.WithoutCancel(ctx), s.savePostponedPins)
	return s, nil
}

// makeFolders creates the folders of the store, also if something has removed them while it is open.
func (s *Store) makeFolders() error {
	// The models folder comes first, because creating it also creates Config.Dir with a mode that lets everybody reach the
	// models.
	return errors.Join(
		os.MkdirAll(filepath.Join(s.modelsDir, byName), 0o755),
		os.MkdirAll(s.blobsDir, 0o700), os.MkdirAll(s.recordsDir, 0o700),
	)
}

// Close closes all blobs, and waits until everything is synced. Blobs must not be used afterwards.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	all := make([]*blobEntry, 0, len(s.blobs))
	for _, e := range s.blobs {
		all = append(all, e)
	}
	s.mu.Unlock()
	var errs []error
	for _, e := range all {
		e.loadLock <- struct{}{}
		if e.blob != nil {
			errs = append(errs, e.blob.Sync())
		}
		errs = append(errs, s.closeBlob(e))
		e.loadLock.release()
	}
	s.stopSavingPins()
	s.syncer.stop()
	if err := s.syncToEnd(); err != nil { // the next Open hashes what is not synced
		s.log.Warn("cannot write to the disk", "error", err)
	}
	s.openFiles.close()
	return errors.Join(append(errs, s.dirLock.Close())...)
}
