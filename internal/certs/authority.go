package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

const (
	caLife = 10 * 365 * 24 * time.Hour
	// leafLife is for certificates that a person creates with `shoal certs issue`.
	leafLife = 365 * 24 * time.Hour
	// skew is how far the clock of another machine may lag. Certificates are backdated by this duration.
	skew = 2 * time.Hour
)

// Authority is a certificate authority.
type Authority struct {
	cert      *x509.Certificate
	key       crypto.Signer
	gossipKey []byte
}

// NewAuthority creates an authority.
func NewAuthority() (*Authority, error) {
	return newAuthority(newTemplate("Shoal certificate authority", skew, caLife))
}

func newAuthority(template *x509.Certificate) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.MaxPathLenZero = true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	return withKey(cert, key)
}

// ParseAuthority parses an authority in PEM, as in a Secret of type kubernetes.io/tls.
func ParseAuthority(cert, key []byte) (*Authority, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("certificate authority: %w", err)
	}
	signer, ok := pair.PrivateKey.(crypto.Signer)
	if !ok || !pair.Leaf.IsCA {
		return nil, fmt.Errorf("the certificate of %q is no certificate authority's: it cannot sign others", pair.Leaf.Subject)
	}
	return withKey(pair.Leaf, signer)
}

// CertPEM returns the authority's certificate.
func (a *Authority) CertPEM() []byte { return pemBlock("CERTIFICATE", a.cert.Raw) }

// KeyPEM returns the authority's private key.
func (a *Authority) KeyPEM() ([]byte, error) { return keyPEM(a.key) }

// GossipKey returns the key that encrypts the gossip of the nodes while this authority signs. It is derived from the
// private key (RFC 5869), so clusters that share an authority get the same key without talking to each other.
func (a *Authority) GossipKey() []byte { return a.gossipKey }

// withKey returns the authority that has this certificate and key.
func withKey(cert *x509.Certificate, key crypto.Signer) (*Authority, error) {
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	gossipKey, err := hkdf.Key(sha256.New, secret, nil, "shoal gossip key 1", 32)
	return &Authority{cert, key, gossipKey}, err
}

// Expiry returns when the authority's certificate expires.
func (a *Authority) Expiry() time.Time { return a.cert.NotAfter }

// Sign returns a certificate in PEM for identity id and a public key. life is the certificate's lifetime.
func (a *Authority) Sign(id Identity, key crypto.PublicKey, life time.Duration) ([]byte, error) {
	template := newTemplate(string(id.Role), skew, life)
	template.URIs = []*url.URL{id.uri()}
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %s: %w", id, err)
	}
	return pemBlock("CERTIFICATE", der), nil
}

// CreateCA creates an authority, and writes it to ca.crt and ca.key in dir. It returns an error if dir already has one.
func CreateCA(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, caKeyFile)); err == nil {
		return fmt.Errorf("%s already has a certificate authority: to replace it, delete ca.crt and ca.key there, and issue all certificates again", dir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	a, err := NewAuthority()
	if err != nil {
		return err
	}
	key, err := a.KeyPEM()
	if err != nil {
		return err
	}
	if err := disk.WriteFile(filepath.Join(dir, caKeyFile), key, 0o600); err != nil {
		return err
	}
	return disk.WriteFile(filepath.Join(dir, caCertFile), a.CertPEM(), 0o644)
}

// Issue creates a certificate for id with the authority in caDir. It writes ca.crt, tls.crt and tls.key to dir, and
// replaces existing files.
func Issue(caDir, dir string, id Identity) error {
	cert, err := userinput.ReadFile(filepath.Join(caDir, caCertFile), userinput.MaxSettings)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("no certificate authority in %s: make one with `shoal certs init`", caDir)
	}
	if err != nil {
		return err
	}
	key, err := userinput.ReadFile(filepath.Join(caDir, caKeyFile), userinput.MaxSettings)
	if err != nil {
		return err
	}
	a, err := ParseAuthority(cert, key)
	if err != nil {
		return fmt.Errorf("%s: %w", caDir, err)
	}
	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	signed, err := a.Sign(id, own.Public(), leafLife)
	if err != nil {
		return err
	}
	encoded, err := keyPEM(own)
	if err != nil {
		return err
	}
	return contents{authorities: a.CertPEM(), cert: signed, key: encoded}.writeTo(dir)
}

// newTemplate leaves out the serial number, so that package x509 chooses a random one.
func newTemplate(name string, backdated, life time.Duration) *x509.Certificate {
	now := time.Now()
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, KeyUsage: x509.KeyUsageDigitalSignature,
		NotBefore: now.Add(-backdated), NotAfter: now.Add(life),
	}
}

func keyPEM(key crypto.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return pemBlock("PRIVATE KEY", der), err
}

func pemBlock(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}
