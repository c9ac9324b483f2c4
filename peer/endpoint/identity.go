package endpoint

import (
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/disk"
)

// Identity is how containerd and the endpoint recognize each other by mutual TLS. Each start creates a new one. The key
// of its authority is never stored, so that nothing else can be signed with it.
type Identity struct {
	// CA, Cert and Key are the files for containerd: the authority to trust, and the certificate and key to present.
	// Only root can read Key.
	CA, Cert, Key string

	server        *tls.Config
	name          string // of the folder with the files
	ca, cert, key string // their contents
}

const (
	// identityPrefix begins the names of the folders of identities. Releases 0.0.1 and 0.1.0
	// have left folders with oldIdentityPrefix.
	identityPrefix    = "keys-"
	oldIdentityPrefix = "tls-"
)

// CreateIdentity creates an identity for an endpoint at the addresses. It has no files: Watch writes them where they
// are needed.
func CreateIdentity(ips ...net.IP) (*Identity, error) {
	local, err := certs.NewLocal("shoal endpoint", "containerd", ips...)
	if err != nil {
		return nil, fmt.Errorf("identity of the endpoint: %w", err)
	}
	return &Identity{
		name: identityPrefix + strings.ToLower(rand.Text()[:12]), server: local.Server,
		ca: string(local.CA), cert: string(local.Cert), key: string(local.Key),
	}, nil
}

// ServerTLS returns the endpoint's TLS configuration. It accepts only clients that present Cert.
func (id *Identity) ServerTLS() *tls.Config { return id.server.Clone() }

// store writes the files that are missing to a folder below dir. It returns the identity with their paths.
func (id *Identity) store(root nodeRoot, dir string) (*Identity, error) {
	dir = filepath.Join(dir, id.name)
	at, err := root.resolve(dir)
	if err != nil {
		return nil, err
	}
	if err := makeDurableFolder(at); err != nil {
		return nil, err
	}
	stored := *id
	for _, f := range []struct {
		path          *string
		name, content string
	}{{&stored.CA, "ca.crt", id.ca}, {&stored.Cert, "client.crt", id.cert}, {&stored.Key, "client.key", id.key}} {
		*f.path = filepath.Join(dir, f.name)
		if old, err := os.ReadFile(filepath.Join(at, f.name)); err == nil && string(old) == f.content {
			continue
		}
		if err := disk.WriteFile(filepath.Join(at, f.name), []byte(f.content), 0o600); err != nil {
			return nil, err
		}
	}
	return &stored, nil
}

// makeDurableFolder creates the folder of an identity. After a power failure, no hosts.toml must be there without it.
func makeDurableFolder(at string) error {
	if _, err := os.Stat(at); err == nil {
		return nil
	}
	if err := os.MkdirAll(at, 0o700); err != nil {
		return err
	}
	parent := filepath.Dir(at)
	return errors.Join(disk.SyncDir(parent), disk.SyncDir(filepath.Dir(parent)))
}

func isIdentity(name string) bool {
	return strings.HasPrefix(name, identityPrefix) || strings.HasPrefix(name, oldIdentityPrefix)
}

// listIdentities returns the names of the identities in dir, which need not exist.
func listIdentities(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if isIdentity(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// removeIdentities removes the identities in dir that are not needed.
func removeIdentities(dir string, needed func(name string) bool) error {
	names, err := listIdentities(dir)
	for _, name := range names {
		if !needed(name) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
		}
	}
	return err
}
