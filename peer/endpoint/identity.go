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

	server *tls.Config
	dir    string
}

const (
	identityPrefix = "tls-" // of the folders of identities
	identityYears  = 10     // longer than a process lives
)

// NewIdentity creates an identity for an endpoint at ip. Its files are in a new folder below dir.
func NewIdentity(dir string, ip net.IP) (*Identity, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	at, err := os.MkdirTemp(dir, identityPrefix)
	if err != nil {
		return nil, err
	}
	id := &Identity{dir: at, CA: filepath.Join(at, "ca.crt"), Cert: filepath.Join(at, "client.crt"), Key: filepath.Join(at, "client.key")}
	if err := id.create(ip); err != nil {
		return nil, errors.Join(fmt.Errorf("identity of the endpoint: %w", err), os.RemoveAll(at))
	}
	return id, nil
}

// ServerTLS returns the endpoint's TLS configuration. It accepts only clients that present Cert.
func (id *Identity) ServerTLS() *tls.Config { return id.server.Clone() }

// RemoveOthers removes the identities of earlier starts. It is called when no hosts.toml names them any more.
func (id *Identity) RemoveOthers() error {
	dir := filepath.Dir(id.dir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		if at := filepath.Join(dir, e.Name()); strings.HasPrefix(e.Name(), identityPrefix) && at != id.dir {
			errs = append(errs, os.RemoveAll(at))
		}
	}
	return errors.Join(errs...)
}

// create creates an authority and the certificates of both sides, and writes the files for containerd.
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
	for _, f := range []struct {
		name, kind string
		der        []byte
	}{{id.CA, "CERTIFICATE", ca.cert.Raw}, {id.Cert, "CERTIFICATE", clientCert}, {id.Key, "EC PRIVATE KEY", clientKeyDER}} {
		if err := disk.WriteFile(f.name, pem.EncodeToMemory(&pem.Block{Type: f.kind, Bytes: f.der}), 0o600); err != nil {
			return err
		}
	}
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
