package endpoint

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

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
	// identityPrefix begins the names of the folders of identities. It differs from that of releases 4ace467 and
	// c1191a0: after a rollback, they would delete files that blocks of other registries name, and so stop their pulls.
	identityPrefix    = "keys-"
	oldIdentityPrefix = "tls-"
	identityYears     = 10 // longer than a process lives
)

// CreateIdentity creates an identity for an endpoint at ip. It has no files: Watch writes them where they are needed.
func CreateIdentity(ip net.IP) (*Identity, error) { return newIdentity(ip, identityPrefix) }

func newIdentity(ip net.IP, prefix string) (*Identity, error) {
	id := &Identity{name: prefix + strings.ToLower(rand.Text()[:12])}
	if err := id.create(ip); err != nil {
		return nil, fmt.Errorf("identity of the endpoint: %w", err)
	}
	return id, nil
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
	if err := os.MkdirAll(at, 0o700); err != nil {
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

// removeIdentities removes the identities in dir that are not needed.
func removeIdentities(dir string, needed func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		name := e.Name()
		if (strings.HasPrefix(name, identityPrefix) || strings.HasPrefix(name, oldIdentityPrefix)) && !needed(name) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
		}
	}
	return err
}

// create creates an authority and the certificates of both sides.
func (id *Identity) create(ip net.IP) error {
	ca, err := newAuthority()
	if err != nil {
		return err
	}
	server := newTemplate("shoal endpoint", 2)
	server.IPAddresses, server.ExtKeyUsage = []net.IP{ip}, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	serverCert, serverKey, err := ca.sign(server)
	if err != nil {
		return err
	}
	client := newTemplate("containerd", 3)
	client.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	clientCert, clientKey, err := ca.sign(client)
	if err != nil {
		return err
	}
	clientKeyDER, err := x509.MarshalECPrivateKey(clientKey)
	if err != nil {
		return err
	}
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	id.ca, id.cert = encode("CERTIFICATE", ca.cert.Raw), encode("CERTIFICATE", clientCert)
	id.key = encode("EC PRIVATE KEY", clientKeyDER)
	roots := x509.NewCertPool()
	roots.AddCert(ca.cert)
	id.server = &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{{Certificate: [][]byte{serverCert}, PrivateKey: serverKey}},
		ClientAuth:   tls.RequireAndVerifyClientCert, ClientCAs: roots,
	}
	return nil
}

// authority signs the certificates of one identity.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority() (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := newTemplate("shoal endpoint", 1)
	template.IsCA, template.BasicConstraintsValid, template.KeyUsage = true, true, x509.KeyUsageCertSign
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &authority{cert, key}, err
}

// sign returns a certificate in DER form with a new key.
func (a *authority) sign(template *x509.Certificate) ([]byte, *ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	return der, key, err
}

func newTemplate(name string, serial int64) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, SerialNumber: big.NewInt(serial), KeyUsage: x509.KeyUsageDigitalSignature,
		// The clock of a machine may be set back after its first boot.
		NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(identityYears, 0, 0),
	}
}
