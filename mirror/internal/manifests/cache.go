package manifests

import (
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/mirror/internal/registries"
	"github.com/shoal-project/shoal/mirror/internal/runner"
)

// Config configures a Cache. All fields are required.
type Config struct {
	Store     Store
	Upstreams *registries.Set
	Failures  *registries.Failures
	Runner    *runner.Runner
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
	readable *recent.Map[registries.ObjectKey, int64]         // what upstream let an account read, with a blob's size
	lists    *recent.Map[registries.ObjectKey, digest.Digest] // see signatures.go
}

// New returns a Cache.
func New(cfg Config) *Cache {
	return &Cache{
		cfg: cfg, store: cfg.Store, readable: recent.New[registries.ObjectKey, int64](readableFor, maxReadable),
		lists: recent.New[registries.ObjectKey, digest.Digest](min(listFor, cfg.TagTTL), maxLists),
	}
}
