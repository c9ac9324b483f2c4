package publish

import (
	"crypto/tls"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
)

// Repository is a repository of a registry, for Pack, Copy and Pull. Close it after use.
type Repository = registry.Repository

// RepositoryConfig says how a registry is reached.
type RepositoryConfig struct {
	// PlainHTTP uses HTTP without TLS.
	PlainHTTP bool
	// TLS is used for HTTPS; nil means the system's certificate authorities.
	TLS *tls.Config
	// Credential finds the credentials for a registry's host; nil means those of docker login.
	Credential auth.CredentialFunc
}

// OpenRepository prepares the repository "host[:port]/name". It sends no request.
func OpenRepository(name string, cfg RepositoryConfig) (*Repository, error) {
	return registry.Open(name, registry.Config{PlainHTTP: cfg.PlainHTTP, TLS: cfg.TLS, Credential: cfg.Credential})
}
