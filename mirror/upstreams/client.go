package upstreams

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Upstream says how the mirror reads from a registry.
type Upstream struct {
	// Name is the host[:port] in image references. Clients choose the upstream by it (parameter ns).
	Name string
	// Registry is the host[:port] that the mirror connects to. An optional path after it is prepended to repository
	// names. Empty means Name.
	Registry string
	// PlainHTTP uses HTTP without TLS.
	PlainHTTP bool
	// TLS is used for HTTPS; nil means the system's certificate authorities.
	TLS *tls.Config
	// OwnTLS replaces TLS for requests with the mirror's own credentials, unless it is nil. It is for a registry that knows
	// the mirror by its certificate, which must not be shown in requests for Pods.
	OwnTLS *tls.Config
	// Direct is set for Shoal's built-in registry, which is reached without a proxy.
	Direct bool
	// Credential finds the mirror's own credentials; for nil, see SetConfig.ChecksNodes.
	Credential registry.Logins
	// BytesPerSecond limits how fast blobs are read from this upstream, all fills together; 0 means no limit.
	BytesPerSecond int64

	onlyFromReplicas  bool // the registry is not configured: only ModelReplicas name it
	skipsDockerLogins bool // it has no Credential, and the mirror does not check nodes
}

// outside returns the address to which the rule for proxies applies, or "" if it does not.
func (u Upstream) outside() string {
	switch {
	case u.Direct:
		return ""
	case u.PlainHTTP:
		return "http://" + u.Registry
	}
	return "https://" + u.Registry
}

// minBurst is the size in bytes of the buffers with which blobs are read.
const minBurst = 128 << 10

// limiter returns the rate limiter for blob downloads, or nil if there is no limit.
func (u Upstream) limiter() *rate.Limiter {
	if u.BytesPerSecond <= 0 {
		return nil
	}
	// The burst is at least one buffer, so that reads are not split. At high rates it covers 20 ms, because timers can
	// fire late.
	return rate.NewLimiter(rate.Limit(u.BytesPerSecond), int(max(minBurst, u.BytesPerSecond/50)))
}

// Repository is a repository of an upstream, as one account reads it.
type Repository struct {
	Upstream string `json:"upstream"`
	Name     string `json:"repository"`

	account Account
}

// String returns a key that identifies both the repository and the account.
func (r Repository) String() string { return r.Upstream + "/" + r.Name + " " + string(r.account) }

// As returns the same repository, read by another account.
func (r Repository) As(a Account) Repository {
	r.account = a
	return r
}

// Account returns the account that reads the repository.
func (r Repository) Account() Account { return r.account }

// Link limits the ranges that the mirror reads from one server.
type Link struct {
	Limit       *rate.Limiter // of blobs; nil means no limit
	Slots       chan struct{} // each running range holds one
	DirectSlots chan struct{} // each reader outside a window holds one; slow clients must not take those of the ranges
	Streams     *readahead.Tuner
}

// Client sends requests to one registry.
type Client struct {
	Link
	Quick *Client // the same registry for manifests: with fewer retries
	cfg   Upstream
	retry registry.Retry
	stall time.Duration
	asked atomic.Int64 // running requests, without ranges
	live  *registry.Liveness

	logins *Logins
	acr    ACR
	noRole *sync.Map // by account: why there are no temporary credentials
	// hasLogin means that the configuration had credentials when they were last needed. They replace those of the role.
	hasLogin *atomic.Bool

	mu      sync.Mutex
	clients map[Repository]*registry.Repository
}

// Trusted reports whether the registry is configured. If only replicas name it, it could belong to anybody.
func (u *Client) Trusted() bool { return !u.cfg.onlyFromReplicas }

// maxDirectReads is how many readers outside windows get bytes from an upstream at once. Others wait.
const maxDirectReads = 256

// maxClients is how many repositories stay open. Clients choose the repositories, so their number needs a limit.
const maxClients = 256

// Client returns a client for a repository.
func (u *Client) Client(repo Repository) (*registry.Repository, error) {
	if repo.account.isPod() {
		return u.newClient(repo) // not cached, because a client remembers credentials
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if client := u.clients[repo]; client != nil {
		return client, nil
	}
	client, err := u.newClient(repo)
	if err != nil {
		return nil, err
	}
	if len(u.clients) >= maxClients {
		for old, other := range u.clients {
			other.Close() // closes idle connections only: running reads continue
			delete(u.clients, old)
			break
		}
	}
	u.clients[repo] = client
	return client, nil
}

func (u *Client) newClient(repo Repository) (*registry.Repository, error) {
	config := u.cfg.TLS
	if repo.account == OwnAccount && u.cfg.OwnTLS != nil {
		config = u.cfg.OwnTLS
	}
	reference := u.cfg.Registry + "/" + repo.Name
	_, path, _ := strings.Cut(reference, "/") // with the prefix of the registry's address
	return registry.Open(reference, registry.Config{
		PlainHTTP: u.cfg.PlainHTTP, TLS: config, Credential: u.credentialsFor(repo).For(path),
		OnlyHTTPS: u.cfg.onlyFromReplicas && !u.cfg.PlainHTTP,
		Retry:     u.retry, Stall: u.stall, Liveness: u.live, Limiter: u.Limit, UserAgent: "shoal-mirror",
		Direct: u.cfg.Direct, Help: helpFor(u.cfg.Name),
	})
}

// BlobKey returns the store's key for the copy of a blob that this upstream's clients share. All configured
// registries share one copy. A registry that only a replica names has copies of its own, with what it sent itself:
// anybody can run such a registry, claim that it has another registry's blob, and send that blob as slowly as they
// like.
func (u *Client) BlobKey(d digest.Digest) store.Key {
	if u.cfg.onlyFromReplicas {
		return store.Key{Digest: d, Scope: u.cfg.Name}
	}
	return store.Key{Digest: d}
}

func (u *Client) close() {
	if u.Quick != nil {
		u.Quick.close()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, client := range u.clients {
		client.Close()
	}
}

const (
	// maxRequests is how many requests for manifests, sizes and lists run at the same time for an upstream. They
	// continue after the client has hung up. Without a limit, a client could start any number of them.
	maxRequests = 1024
	// requestTime is the timeout for a request, including its response body of at most 4 MiB. Otherwise an upstream
	// could send a byte now and then, and never end.
	requestTime = 2 * time.Minute
)

var errBusy = errors.New("too many questions to this registry wait for their answers; ask again")

// ask calls do with a client for the repository, within the limits for requests. The error is an *UpstreamError, unless
// ctx has ended.
func (u *Client) ask(ctx context.Context, repo Repository, do func(context.Context, *registry.Repository) error) error {
	defer u.asked.Add(-1)
	if u.asked.Add(1) > maxRequests {
		return &UpstreamError{Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusTooManyRequests, Err: errBusy}
	}
	client, err := u.Client(repo)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, requestTime, ErrSlow)
	defer cancel()
	return u.Explain(repo, registry.Cause(do(ctx, client)))
}

// List reads a list of tags or referrers from a path below a repository. It returns the answer's body and header.
func (u *Client) List(ctx context.Context, repo Repository, path, accept string) (content []byte, header http.Header, err error) {
	err = u.ask(ctx, repo, func(ctx context.Context, client *registry.Repository) error {
		resp, err := client.Request(ctx, http.MethodGet, path, http.Header{"Accept": {accept}})
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		header = resp.Header
		content, err = client.ReadManifestBody("read "+path, resp)
		return err
	})
	return content, header, err
}

// Limits of a list of referrers. Copies have the same, and nodes lower ones.
const (
	MaxReferrers      = 1024
	maxReferrersBytes = 4 << 20
)

// Referrers returns one index with all referrers of d, also if the registry lists them in pages or under a tag. The
// error may be registry.ErrTooManyReferrers.
func (u *Client) Referrers(ctx context.Context, repo Repository, d digest.Digest) (registry.Manifest, error) {
	index := ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex}
	err := u.ask(ctx, repo, func(ctx context.Context, client *registry.Repository) error {
		listed, err := client.ListReferrersAfresh(ctx, ocispec.Descriptor{Digest: d}, MaxReferrers)
		index.Manifests = append([]ocispec.Descriptor{}, listed...) // never null
		return err
	})
	var raw []byte
	if err == nil {
		raw, err = json.Marshal(index)
	}
	if registry.IsTooLarge(err) || len(raw) > maxReferrersBytes {
		return registry.Manifest{}, registry.ErrTooManyReferrers
	}
	return registry.Manifest{MediaType: index.MediaType, Digest: digest.FromBytes(raw), Content: raw}, err
}

// ChangedManifest reads the manifest that a tag or digest names. It returns nil if upstream confirms that this is
// still the digest known, which may be "". The error may be ErrWrongBytes.
func (u *Client) ChangedManifest(ctx context.Context, repo Repository, reference string, known digest.Digest) (m *registry.Manifest, err error) {
	err = u.ask(ctx, repo, func(ctx context.Context, client *registry.Repository) (err error) {
		m, err = client.ChangedManifest(ctx, reference, known)
		if _, wrong := errors.AsType[*registry.MismatchError](err); wrong {
			return wrongBytesError(repo, errors.Unwrap(err))
		}
		return err
	})
	return m, err
}

// BlobInfo is what upstream says about a blob. If it does not say that it sends ranges, the blob is read as one stream:
// a registry that ignores ranges would send the blob from its start for each of them.
type BlobInfo = registry.BlobInfo

// StatBlob asks upstream for the size of a blob.
func (u *Client) StatBlob(ctx context.Context, repo Repository, d digest.Digest) (info BlobInfo, err error) {
	err = u.ask(ctx, repo, func(ctx context.Context, client *registry.Repository) (err error) {
		info, err = client.StatBlob(ctx, d, nil)
		return err
	})
	if err == nil && info.Size > store.MaxSize {
		err = fmt.Errorf("blob %s: upstream says that it has %d bytes; %d are the most", d, info.Size, int64(store.MaxSize))
		return BlobInfo{}, WrapError(repo, err)
	}
	return info, err
}

// TryToken sends upstream a HEAD request with a client's authorization, and none of the mirror's credentials. It
// follows no redirect, because the token is for this host only.
func (u *Client) TryToken(ctx context.Context, repo Repository, path, authorization string) (status int, challenge string, err error) {
	client, err := u.Client(repo.As(Anonymous))
	if err != nil {
		return 0, "", err
	}
	ctx, cancel := context.WithTimeout(ctx, tokenCheckTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, client.URL(path), http.NoBody)
	if err != nil {
		return 0, "", err
	}
	req.Header = registry.AcceptManifests()
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}
	plain := http.Client{
		Transport:     client.Transport(),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := plain.Do(req)
	if err != nil {
		return 0, "", WrapError(repo, err)
	}
	resp.Body.Close()
	return resp.StatusCode, resp.Header.Get("Www-Authenticate"), nil
}

// tokenCheckTime limits the request with which upstream checks a token.
const tokenCheckTime = 10 * time.Second
