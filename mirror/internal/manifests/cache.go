package manifests

import (
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Config configures a Cache. All fields are required.
type Config struct {
	Store     Store
	Upstreams *upstreams.Set
	Failures  *upstreams.Failures
	Runner    *background.Runner
	// TagTTL is how long a tag is used without asking upstream whether it has moved.
	TagTTL time.Duration
	// Requests counts the requests to upstream by result, and StaleTags the tags that were used while upstream was down.
	Requests  *prometheus.CounterVec
	StaleTags prometheus.Counter
	Logger    *slog.Logger
}

// Cache reads manifests from upstreams, and remembers them and who may read what. It is safe for concurrent use.
type Cache struct {
	cfg      Config
	store    Store
	readable *recent.Map[upstreams.ObjectKey, int64]         // what upstream let an account read, with a blob's size
	lists    *recent.Map[upstreams.ObjectKey, digest.Digest] // see signatures.go
}

// New returns a Cache.
func New(cfg Config) *Cache {
	return &Cache{
		cfg: cfg, store: cfg.Store, readable: recent.New[upstreams.ObjectKey, int64](readableFor, maxReadable),
		lists: recent.New[upstreams.ObjectKey, digest.Digest](min(listFor, cfg.TagTTL), maxLists),
	}
}
