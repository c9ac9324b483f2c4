package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"time"
)

// localSkew is long, because the clock of a machine may be set back after its first boot.
const localSkew = 365 * 24 * time.Hour

// Local lets a server and one client on the same machine recognize each other by mutual TLS. The
// key of its authority is never stored, so that nothing else can be signed with it.
type Local struct {
	// Server accepts only the client.
	Server *tls.Config
	// CA, Cert and Key are the client's files, in PEM.
	CA, Cert, Key []byte
}

// NewLocal creates an authority, and certificates for a server at the addresses and for its client.
func NewLocal(serverName, clientName string, ips ...net.IP) (Local, error) {
	a, err := newAuthority(newTemplate(serverName+" authority", localSkew, caLife))
	if err != nil {
		return Local{}, err
	}
	server, err := a.issueLocal(serverName, x509.ExtKeyUsageServerAuth, ips...)
	if err != nil {
		return Local{}, err
	}
	client, err := a.issueLocal(clientName, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return Local{}, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	l := Local{CA: a.CertPEM(), Cert: pemBlock("CERTIFICATE", client.Certificate[0])}
	l.Server = &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{server},
		ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots,
	}
	l.Key, err = keyPEM(client.PrivateKey)
	return l, err
}

// issueLocal returns a certificate with a new key. It lasts longer than a process lives.
func (a *Authority) issueLocal(name string, usage x509.ExtKeyUsage, ips ...net.IP) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := newTemplate(name, localSkew, caLife)
	template.ExtKeyUsage, template.IPAddresses = []x509.ExtKeyUsage{usage}, ips
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
