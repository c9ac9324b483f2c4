package registries

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/streams"
	"github.com/shoal-project/shoal/peer/store"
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
	// Credential finds the mirror's own credentials; nil means docker's configuration.
	Credential auth.CredentialFunc
	// BytesPerSecond limits how fast blobs are read from this upstream, all fills together; 0 means no limit.
	BytesPerSecond int64

	onlyFromReplicas bool // the registry is not configured: only ModelReplicas name it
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

// Client sends requests to one registry.
type Client struct {
	Quick       *Client // the same registry for manifests: with fewer retries
	cfg         Upstream
	retry       registry.Retry
	stall       time.Duration
	Limit       *rate.Limiter // of blobs; nil means no limit
	Slots       chan struct{} // each running range holds one
	DirectSlots chan struct{} // each reader outside a window holds one; slow clients must not take those of the ranges
	asked       atomic.Int64  // running requests, without ranges
	live        *registry.Liveness

	Streams *streams.Tuner
	logins  *Logins
	acr     ACR
	noRole  *sync.Map // by account: why there are no temporary credentials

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
	return registry.Open(u.cfg.Registry+"/"+repo.Name, registry.Config{
		PlainHTTP: u.cfg.PlainHTTP, TLS: config, Credential: u.credentials(repo.account), OnlyHTTPS: u.cfg.onlyFromReplicas && !u.cfg.PlainHTTP,
		Retry: u.retry, Stall: u.stall, Liveness: u.live, Limiter: u.Limit, UserAgent: "shoal-mirror",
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

// Request sends a request to a path below a repository. The answer's status is below 400; for others the error is an
// *UpstreamError. The caller closes the body.
func (u *Client) Request(ctx context.Context, repo Repository, method, path string, header http.Header) (*http.Response, error) {
	if u.asked.Add(1) > maxRequests {
		u.asked.Add(-1)
		return nil, &UpstreamError{Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusTooManyRequests, Err: errBusy}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, requestTime, ErrSlow)
	done := sync.OnceFunc(func() {
		cancel()
		u.asked.Add(-1)
	})
	resp, err := u.send(ctx, repo, method, path, header)
	if err != nil {
		done()
		return nil, err
	}
	resp.Body = &answerBody{resp.Body, done}
	return resp, nil
}

// answerBody calls done when the answer is closed.
type answerBody struct {
	io.ReadCloser
	done func()
}

// Close implements io.Closer.
func (b *answerBody) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}

func (u *Client) send(ctx context.Context, repo Repository, method, path string, header http.Header) (*http.Response, error) {
	client, err := u.Client(repo)
	if err != nil {
		return nil, err
	}
	resp, err := client.Request(ctx, method, path, header)
	return resp, u.Explain(repo, err)
}

// BlobInfo is what upstream says about a blob.
type BlobInfo struct {
	Size   int64 // -1 if upstream does not say
	Ranges bool  // upstream can send parts of the blob
}

// StatBlob asks upstream for the size of a blob.
func (u *Client) StatBlob(ctx context.Context, repo Repository, d digest.Digest) (BlobInfo, error) {
	resp, err := u.Request(ctx, repo, http.MethodHead, "blobs/"+d.String(), nil)
	if err == nil && resp.ContentLength < 0 || HasStatus(err, http.StatusMethodNotAllowed) || HasStatus(err, http.StatusNotFound) {
		// The answer to a request for one byte has the size of the whole blob (Content-Range).
		if err == nil {
			resp.Body.Close()
		}
		resp, err = u.Request(ctx, repo, http.MethodGet, "blobs/"+d.String(), registry.FirstByte())
	}
	if err != nil {
		return BlobInfo{}, err
	}
	defer resp.Body.Close()
	info := blobInfoOf(resp)
	switch {
	case info.Size < 0:
		return BlobInfo{}, WrapError(repo, fmt.Errorf("blob %s: upstream does not tell its size", d))
	case info.Size > store.MaxSize:
		return BlobInfo{}, WrapError(repo, fmt.Errorf("blob %s: upstream says that it has %d bytes; %d are the most", d, info.Size, int64(store.MaxSize)))
	}
	return info, nil
}

// blobInfoOf reads the header of an answer for a blob. If the registry does not say that it supports ranges, the blob
// is read as one stream: a registry that ignores ranges would send the blob from its start for each of them.
func blobInfoOf(resp *http.Response) BlobInfo {
	ranges := resp.StatusCode == http.StatusPartialContent || strings.EqualFold(resp.Header.Get("Accept-Ranges"), "bytes")
	return BlobInfo{Size: registry.SizeOfBlob(resp), Ranges: ranges}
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
