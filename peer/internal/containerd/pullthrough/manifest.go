package pullthrough

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

const (
	// manifestTimeout limits how long containerd waits for a manifest before it asks the registry itself. A mirror needs up
	// to 10 s to notice that its upstream registry does not answer.
	manifestTimeout = 15 * time.Second
	// secondOpinionTime is how long the node then waits for that registry.
	secondOpinionTime = 3 * time.Second
)

// ClientManifest returns a manifest of upstream/repository for a client that sent authorization. ok is false if the
// registry does not give it to this client, or if the client's access cannot be determined. It is also false if the
// registry has a newer answer than the mirror. The error may be a *mirrorclient.ChallengeError: the registry wants
// a token.
func (s *Server) ClientManifest(ctx context.Context, upstream, repository, reference, authorization string) (m pullapi.Manifest, ok bool, err error) {
	if len(s.cfg.Registries.Mirrors) == 0 {
		return m, false, nil
	}
	s.pending.Add(1)
	defer s.pending.Add(-1)
	s.cfg.Hurry()
	ctx, cancel := context.WithTimeout(ctx, manifestTimeout)
	defer cancel()
	separator := ":"
	if _, isDigest := (pullapi.Target{Reference: reference}).Digest(); isDigest {
		separator = "@"
	}
	repos, _, err := s.cfg.Registries.Open(upstream+"/"+repository+separator+reference, nil)
	if err != nil {
		return m, false, err
	}
	defer repos.Close()
	var header http.Header
	for _, mirror := range repos[:len(s.cfg.Registries.Mirrors)] {
		m, header, err = mirrorclient.ClientManifest(ctx, mirror, reference, authorization)
		if !registry.Unavailable(err) {
			break
		}
	}
	access := header.Get(pullapi.AccessHeader)
	if mayRead := access == pullapi.Public || access == pullapi.Granted; err != nil || !mayRead {
		return m, false, err
	}
	isStale := header.Get(pullapi.StaleHeader) != ""
	isOutdated := isStale && s.registryKnowsBetter(ctx, upstream, repository, reference, m)
	return m, !isOutdated, nil
}

// registryKnowsBetter reports whether the registry answers this node, and does not confirm that a tag
// names m. A mirror that cannot reach a registry takes it for down, although containerd may reach it.
// The node has no login, so a private registry confirms nothing.
func (s *Server) registryKnowsBetter(ctx context.Context, upstream, repository, tag string, m pullapi.Manifest) bool {
	ctx, cancel := context.WithTimeout(ctx, secondOpinionTime)
	defer cancel()
	direct, isConfigured := s.cfg.Registries.Upstreams[upstream]
	repo, err := registry.Open(cmp.Or(direct.Host, upstream)+"/"+repository, registry.Config{
		PlainHTTP: direct.PlainHTTP, TLS: direct.TLS, OnlyHTTPS: !isConfigured, Retry: registry.Retry{Tries: 1},
		Credential: auth.StaticCredential("", auth.EmptyCredential),
	})
	if err != nil {
		return false
	}
	defer repo.Close()
	current, err := repo.CurrentDigest(ctx, tag, m.Digest)
	if err != nil {
		return !registry.IsDown(registry.StatusOf(err))
	}
	return current != m.Digest
}
