package transfer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/rendezvous"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
	"github.com/shoal-project/shoal/peer/swarm"

	orasregistry "oras.land/oras-go/v2/registry"
)

// Registries are the places from which a node reads images: the region's mirrors, and registries behind them.
type Registries struct {
	// Mirrors are the HOST:PORT of the region's mirrors. All nodes ask the same mirror for a blob, so that the mirrors
	// share the work. The choice is a hash of the blob's digest (rendezvous hashing). If that mirror does not answer,
	// the nodes ask the next one.
	Mirrors []string
	// MirrorTLS is the client side of mutual TLS with the mirrors. nil means plain HTTP.
	MirrorTLS *tls.Config
	// Upstreams are the registries that the node reads directly if all mirrors fail, keyed by their names in image
	// references.
	Upstreams map[string]Upstream

	liveness    *registry.Liveness               // of all hosts
	connections map[string]*registry.Connections // by mirror
}

// Upstream is a registry that the node can read without a mirror. The node has no login of its own for it.
type Upstream struct {
	Host      string // HOST:PORT
	PlainHTTP bool
	TLS       *tls.Config // nil means the system's certificate authorities
}

// Login holds the credentials with which a Pod reads an image. The zero value means anonymous access.
type Login struct{ Username, Password string }

// Connect prepares the connections that repositories of the same host share. It is called once, before Open.
func (r *Registries) Connect() {
	r.liveness, r.connections = new(registry.Liveness), map[string]*registry.Connections{}
	for _, mirror := range r.Mirrors {
		r.connections[mirror] = registry.MirrorConnections(mirror, r.MirrorTLS)
	}
}

// Disconnect closes idle connections.
func (r *Registries) Disconnect() {
	for _, c := range r.connections {
		c.Close()
	}
}

// Repositories is a list of clients for the same repository: one for each mirror, then one for the registry if it is in
// Upstreams.
type Repositories []*registry.Repository

// Close closes idle connections that the repositories do not share.
func (r Repositories) Close() {
	for _, repo := range r {
		repo.Close()
	}
}

// Open returns the repositories of an image, and its tag or digest. It sends no request. If login is not nil, the image
// is read on behalf of a Pod: the registry checks this login, and the permissions of the node and the mirror do not
// apply.
func (r *Registries) Open(reference string, login *Login) (repos Repositories, tag string, err error) {
	return r.open(reference, reference, login)
}

// OpenBlob is Open for one blob of the image. The first repository is on the mirror that keeps this blob.
func (r *Registries) OpenBlob(reference string, d digest.Digest, login *Login) (Repositories, error) {
	repos, _, err := r.open(reference, d.String(), login)
	return repos, err
}

// RankFor sorts repositories from Open as OpenBlob does for the blob d.
func (r *Registries) RankFor(repos Repositories, d digest.Digest) Repositories {
	place := map[string]int{}
	for i, mirror := range rendezvous.Rank(d.String(), r.Mirrors) {
		place[mirror] = i
	}
	ranked := slices.Clone(repos)
	slices.SortStableFunc(ranked[:len(r.Mirrors)], func(a, b *registry.Repository) int {
		return place[a.Reference.Registry] - place[b.Reference.Registry]
	})
	return ranked
}

// open opens the repositories of reference. The mirrors are ordered by rendezvous hashing of key.
func (r *Registries) open(reference, key string, login *Login) (repos Repositories, tag string, err error) {
	ref, err := orasregistry.ParseReference(reference)
	if err != nil {
		return nil, "", fmt.Errorf("image reference %q: %w", reference, err)
	}
	if ref.Reference == "" {
		ref.Reference = "latest"
	}
	var onBehalf *auth.Credential
	if login != nil {
		onBehalf = &auth.Credential{Username: login.Username, Password: login.Password}
	}
	for _, mirror := range rendezvous.Rank(key, r.Mirrors) {
		repo, err := r.openMirror(mirror, ref, onBehalf)
		if err != nil {
			return nil, "", err
		}
		repos = append(repos, repo)
	}
	if up, ok := r.Upstreams[ref.Registry]; ok {
		repo, err := r.openUpstream(up, ref, onBehalf)
		if err != nil {
			return nil, "", err
		}
		repos = append(repos, repo)
	}
	if len(repos) == 0 {
		return nil, "", fmt.Errorf("image %s: the node has neither a mirror nor an upstream %s", reference, ref.Registry)
	}
	return repos, ref.Reference, nil
}

func (r *Registries) openMirror(mirror string, ref orasregistry.Reference, onBehalf *auth.Credential) (*registry.Repository, error) {
	return registry.Open(mirror+"/"+ref.Repository, registry.Config{
		PlainHTTP: r.MirrorTLS == nil, TLS: r.MirrorTLS, Namespace: ref.Registry, Credential: anonymous, OnBehalf: onBehalf,
		Connections: r.connections[mirror], Liveness: r.liveness,
		// The mirror itself retries failed requests to the upstream registry. If the mirror is down, the node should
		// soon try the next mirror or the registry.
		Retry: registry.Retry{Tries: 2, Base: 200 * time.Millisecond, Max: 5 * time.Second},
	})
}

func (r *Registries) openUpstream(up Upstream, ref orasregistry.Reference, onBehalf *auth.Credential) (*registry.Repository, error) {
	credential := anonymous
	if onBehalf != nil {
		credential = auth.StaticCredential(up.Host, *onBehalf)
	}
	return registry.Open(up.Host+"/"+ref.Repository, registry.Config{
		PlainHTTP: up.PlainHTTP, TLS: up.TLS, Credential: credential, Liveness: r.liveness,
		Help:  registry.Help{ClientCert: fmt.Sprintf("with --upstream '{name: %q, clientCert: FILE, clientKey: FILE}'", ref.Registry)},
		Retry: registry.Retry{Tries: 3, Base: 500 * time.Millisecond, Max: 10 * time.Second},
	})
}

func anonymous(context.Context, string) (auth.Credential, error) { return auth.EmptyCredential, nil }

// AskUntilAnswered calls ask with one repository after another until a call succeeds. When a mirror is down, the node
// asks the registry without a login, and a private registry refuses. That refusal is left out of the error, because the
// real problem is the mirror.
func AskUntilAnswered[T any](ctx context.Context, repos Repositories, ask func(*registry.Repository) (T, error)) (T, error) {
	var answer T
	err := askInOrder(ctx, repos, new(ranges.Failover), func(repo *registry.Repository) (err error) {
		answer, err = ask(repo)
		return err
	})
	if err != nil {
		return *new(T), err
	}
	return answer, nil
}

// askInOrder is AskUntilAnswered, but begins with the repository that has worked last.
func askInOrder(ctx context.Context, repos Repositories, order *ranges.Failover, ask func(*registry.Repository) error) error {
	if len(repos) == 0 { // the last user has just closed the layer
		return ErrClosed
	}
	errs := make([]error, len(repos))
	for k := range order.Order(len(repos)) {
		if errs[k] = ask(repos[k]); errs[k] == nil {
			return nil
		}
		if ctx.Err() != nil {
			return errors.Join(errs...)
		}
	}
	var mirrorDown bool
	for k, repo := range repos {
		if repo.IsMirror() {
			mirrorDown = mirrorDown || registry.Unavailable(errs[k])
		} else if mirrorDown && registry.Refused(errs[k]) {
			errs[k] = nil
		}
	}
	return errors.Join(errs...)
}

// blobReader reads a blob from one repository for the swarm.
type blobReader struct {
	repo   *registry.Repository
	desc   ocispec.Descriptor
	offset int64 // of the swarm's bytes in the blob
}

// Range implements swarm.Registry.
func (b blobReader) Range(ctx context.Context, off, n int64) (io.ReadCloser, error) {
	return b.repo.OpenRange(ctx, b.desc, b.offset+off, n)
}

// ReportWrongBytes implements swarm.CheckingRegistry.
func (b blobReader) ReportWrongBytes(ctx context.Context) error {
	return b.repo.ReportWrongBytes(ctx, b.desc.Digest)
}

// Spare implements swarm.SpareRegistry.
func (b blobReader) Spare(ctx context.Context, isPreload bool) (has, idle bool) {
	if isPreload {
		return b.repo.Spare(ctx, b.desc.Digest, pullapi.ForPreload)
	}
	return b.repo.Spare(ctx, b.desc.Digest, pullapi.ForPod)
}

var (
	_ swarm.CheckingRegistry = blobReader{}
	_ swarm.SpareRegistry    = blobReader{}
)
