package pullthrough

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/transfer"
)

// Config says where blobs come from, and how long they stay.
type Config struct {
	Store      *store.Store
	Registries *transfer.Registries
	Transfers  *transfer.Manager
	// KeepFor is how long a blob is kept after its last reader, because other nodes may pull the same image now. 0
	// means DefaultKeepFor.
	KeepFor time.Duration
	// ContentStore is the folder of containerd's content store. "" means that it is not known: blobs are then removed
	// after KeepFor.
	ContentStore string
	// Hurry is called when containerd begins to wait for a blob or manifest. nil does nothing.
	Hurry func()
	// Registerer gets the metrics. nil means none.
	Registerer prometheus.Registerer
	// Logger may be nil.
	Logger *slog.Logger
}

// DefaultKeepFor is enough for the nodes of a cluster that pull an image one after another.
const DefaultKeepFor = 10 * time.Minute

// Server answers requests for blobs and manifests. Its methods may be called from many goroutines.
type Server struct {
	cfg      Config
	log      *slog.Logger
	released *prometheus.CounterVec // blobs, by what became of the node's copy
	pending  atomic.Int64           // requests that are being answered

	confirmed *recent.Map[confirmKey, mirrorclient.BlobState]
	received  *recent.Map[digest.Digest, struct{}] // blobs that a client has received recently. See receivedFor

	mu     sync.Mutex
	blobs  map[blobKey]*pulledBlob
	closed bool
	ending sync.WaitGroup // goroutines that start or end the transfer of a blob

	// life ends when Close is called. release runs in a timer, which has no context.
	life      context.Context
	endLife   context.CancelFunc
	releasing sync.WaitGroup
}

// New returns a Server without blobs.
func New(cfg Config) (*Server, error) {
	if cfg.KeepFor <= 0 {
		cfg.KeepFor = DefaultKeepFor
	}
	if cfg.Hurry == nil {
		cfg.Hurry = func() {}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{
		cfg: cfg, log: cfg.Logger, blobs: map[blobKey]*pulledBlob{},
		confirmed: recent.New[confirmKey, mirrorclient.BlobState](confirmedFor, maxConfirmed),
		received:  recent.New[digest.Digest, struct{}](receivedFor, maxReceived),
		released: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shoal_endpoint_released_blobs_total",
			Help: "Blobs whose second copy was given up because containerd has its own, by result: linked (to containerd's file) or dropped.",
		}, []string{"result"}),
	}
	s.life, s.endLife = context.WithCancel(context.Background())
	if cfg.Registerer != nil {
		if err := cfg.Registerer.Register(s.released); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Pending returns the number of requests that containerd waits for.
func (s *Server) Pending() int { return int(s.pending.Load()) }

// Values of OpenBlob's result `from`. They are labels of a metric.
const (
	FromDisk    = "disk"    // complete on the node's disk
	FromNetwork = "network" // as it arrives from peers and the mirror
)

// OpenBlob opens a blob of upstream/repository for a client that sent authorization. from is FromDisk or FromNetwork.
// The caller closes the blob. The error says why neither the mirror nor the registry gives the blob to this client. It
// may be a *mirrorclient.ChallengeError: the registry wants a token.
func (s *Server) OpenBlob(ctx context.Context, upstream, repository string, d digest.Digest, authorization string) (blob pullapi.Blob, from string, err error) {
	s.pending.Add(1)
	s.cfg.Hurry()
	blob, from, err = s.openBlob(ctx, upstream+"/"+repository+"@"+d.String(), d, authorization)
	if err != nil {
		s.pending.Add(-1)
		return nil, from, err
	}
	return pendingBlob{blob, s}, from, nil
}

// pendingBlob counts as a pending request until it is closed.
type pendingBlob struct {
	pullapi.Blob
	server *Server
}

// Close implements pullapi.Blob.
func (b pendingBlob) Close() {
	b.Blob.Close()
	b.server.pending.Add(-1)
}

// Advanced implements pullapi.ArrivingBlob. A stored blob has no progress besides its reads.
func (b pendingBlob) Advanced(ctx context.Context, off int64) bool {
	arriving, ok := b.Blob.(pullapi.ArrivingBlob)
	return ok && arriving.Advanced(ctx, off)
}

func (s *Server) openBlob(ctx context.Context, reference string, d digest.Digest, authorization string) (blob pullapi.Blob, from string, err error) {
	state, err := s.confirm(ctx, reference, authorization, d, false)
	if err != nil {
		return nil, FromNetwork, err
	}
	if !state.Confirmed {
		arriving, err := s.openArriving(ctx, reference, d, state)
		if err == nil {
			return arriving, FromNetwork, nil
		}
		if !errors.Is(err, errUnconfirmed) {
			return nil, FromNetwork, err
		}
		if state, err = s.awaitConfirmation(ctx, reference, authorization, d); err != nil {
			return nil, FromNetwork, err
		}
	}
	r, err := s.cfg.Store.OpenVerified(ctx, d)
	if err == nil {
		return &storedBlob{r, s, d}, FromDisk, nil
	}
	if !errors.Is(err, store.ErrNotFound) {
		return nil, FromDisk, err
	}
	arriving, err := s.openArriving(ctx, reference, d, state)
	if err != nil {
		return nil, FromNetwork, err
	}
	if arriving.isStoredLayer() {
		return arriving, FromDisk, nil
	}
	return arriving, FromNetwork, nil
}

// Close ends all reads, and returns when the node has left the swarms of all blobs. The blobs stay on the disk for the
// next start.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.endLife()
	s.releasing.Wait()
	s.mu.Lock()
	for _, b := range s.blobs {
		b.stopTimer()
		s.ending.Go(func() {
			if <-b.started; b.err == nil {
				b.layer.Close()
			}
		})
	}
	clear(s.blobs)
	s.mu.Unlock()
	s.ending.Wait()
}
