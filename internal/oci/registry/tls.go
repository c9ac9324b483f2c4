package registry

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// TLSFiles name the files with which a client connects to a registry. All are in PEM, and may be empty.
type TLSFiles struct {
	// CA has certificate authorities that are trusted in addition to those of the system.
	CA string
	// ClientCert is for a registry that demands a client certificate. ClientKey defaults to the same file.
	ClientCert, ClientKey string
}

// Load returns the configuration, or nil if no file is named. Each connection reads the client certificate again, so
// it can be renewed.
func (f TLSFiles) Load() (config *tls.Config, err error) {
	switch {
	case f == TLSFiles{}:
		return nil, nil //nolint:nilnil // Config.TLS takes nil for the system's authorities
	case f.ClientCert == "" && f.ClientKey != "":
		return nil, fmt.Errorf("the client key %s has no certificate: name that, too", f.ClientKey)
	}
	config = &tls.Config{MinVersion: tls.VersionTLS12}
	if f.CA != "" {
		if config, err = TrustFile(f.CA); err != nil {
			return nil, err
		}
	}
	if f.ClientCert == "" {
		return config, nil
	}
	current, err := userinput.FollowKeyPair("client", f.ClientCert, f.ClientKey)
	if err != nil {
		return nil, err
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return current(), nil }
	return config, nil
}

// TrustFile returns a TLS configuration that trusts the certificate authorities in a PEM file, in addition to those
// of the system.
func TrustFile(name string) (*tls.Config, error) {
	raw, err := userinput.ReadFile(name, userinput.MaxSettings)
	if err != nil {
		return nil, err
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(raw) {
		return nil, fmt.Errorf("%s holds no certificate in PEM format (-----BEGIN CERTIFICATE-----)", name)
	}
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, nil
}

// SpeaksPlainHTTP reports whether the registry of reference is on this machine and answers without TLS. Docker uses
// plain HTTP for such registries without a setting, and for no others.
func SpeaksPlainHTTP(ctx context.Context, reference string) bool {
	ref, err := registry.ParseReference(reference)
	if err != nil {
		return false
	}
	host, _, err := net.SplitHostPort(ref.Registry)
	if err != nil {
		return false // only registries with an explicit port are probed
	}
	if ip, err := netip.ParseAddr(host); host != "localhost" && (err != nil || !ip.IsLoopback()) {
		return false
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 5 * time.Second}, Config: &tls.Config{InsecureSkipVerify: true}} // it only finds out whether the server uses TLS
	conn, err := dialer.DialContext(ctx, "tcp", ref.Registry)
	if err == nil {
		conn.Close()
	}
	var notTLS tls.RecordHeaderError
	return errors.As(err, &notTLS)
}
