// Package tlstest makes the certificates of servers outside of Shoal, and of their clients, for tests.
package tlstest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Cert is a self-signed certificate for 127.0.0.1 and registry.test. It is its own authority.
type Cert struct {
	tls.Certificate
	CertPEM, KeyPEM   []byte
	CertFile, KeyFile string
}

// New returns a certificate that is valid for a day, beginning at now plus from.
func New(t *testing.T, from time.Duration) Cert {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(from + 24*time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{"registry.test"},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	must(err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(err)
	dir := t.TempDir()
	c := Cert{
		CertPEM:  pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}),
		KeyPEM:   pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
		CertFile: filepath.Join(dir, "tls.crt"), KeyFile: filepath.Join(dir, "tls.key"),
	}
	must(os.WriteFile(c.CertFile, c.CertPEM, 0o600))
	must(os.WriteFile(c.KeyFile, c.KeyPEM, 0o600))
	c.Certificate, err = tls.X509KeyPair(c.CertPEM, c.KeyPEM)
	must(err)
	return c
}

// Valid returns a certificate that is valid now.
func Valid(t *testing.T) Cert { return New(t, -time.Hour) }

// Pool returns the authorities with which c is trusted.
func (c Cert) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.Leaf)
	return pool
}

// Server returns the configuration of a server that shows c.
func (c Cert) Server() *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{c.Certificate}}
}

// Demanding is Server, but accepts only clients that show the given certificate.
func (c Cert) Demanding(client Cert) *tls.Config {
	config := c.Server()
	config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, client.Pool()
	return config
}

// Serve starts a server with HTTPS for a test, and returns its HOST:PORT.
func Serve(t *testing.T, config *tls.Config, handler http.Handler) string {
	server := httptest.NewUnstartedServer(handler)
	server.TLS, server.Config.ErrorLog = config, log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}
