package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Bundle is the certificate of a process, and the authorities that it trusts. When the files in its folder change,
// new connections use the new files.
type Bundle struct {
	folder  *folder
	want    *Identity // certificates for others are ignored; nil admits all
	current atomic.Pointer[files]

	checking sync.Mutex // held while somebody checks whether the files have changed
	checked  time.Time
}

// checkEvery is how often the files are read again. They have a few hundred bytes each.
const checkEvery = time.Second

// Load reads ca.crt, tls.crt and tls.key from dir. Secrets of type kubernetes.io/tls have the same names.
func Load(dir string) (*Bundle, error) { return load(&folder{dir: dir}) }

func load(from *folder) (*Bundle, error) {
	b := &Bundle{folder: from, checked: time.Now()}
	f, err := from.read(nil)
	if err != nil {
		return nil, err
	}
	b.current.Store(f)
	return b, nil
}

// ErrNoCertificate means that a process is still waiting for its first certificate.
var ErrNoCertificate = errors.New("this process has no certificate yet: check that Shoal's controller runs")

// ErrExpired means that the certificate of this process has expired.
var ErrExpired = errors.New("expired")

// check returns why the certificate cannot be used, or nil.
func (f *files) check() error {
	switch leaf := f.cert.Leaf; {
	case leaf == nil:
		return ErrNoCertificate
	case time.Now().After(leaf.NotAfter):
		return fmt.Errorf("the certificate of %s %w at %s: check this machine's clock and that Shoal's controller runs, or issue a new one",
			f.self, ErrExpired, leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	return nil
}

// latest returns the latest valid files. While the files are being replaced, or are not valid, it returns the previous
// version.
func (b *Bundle) latest() *files {
	if b.current.Load().check() != nil {
		b.checking.Lock() // the new certificate is used as soon as it is there
	} else if !b.checking.TryLock() {
		return b.current.Load()
	}
	defer b.checking.Unlock()
	if old := b.current.Load(); time.Since(b.checked) >= checkEvery || old.check() != nil {
		b.checked = time.Now()
		if f, err := b.folder.read(old); err == nil && (b.want == nil || b.want.admits(f.self)) {
			b.current.Store(f)
		}
	}
	return b.current.Load()
}

// Check returns why the certificate cannot be used: ErrNoCertificate, or that it has expired.
func (b *Bundle) Check() error { return b.latest().check() }

// Trusted returns the certificates of the trusted authorities in PEM. It has the type that AnonymousClient takes.
func (b *Bundle) Trusted() ([]byte, error) {
	f := b.latest()
	return f.raw.authorities, f.check()
}

// Identity returns the identity of this process.
func (b *Bundle) Identity() Identity { return b.latest().self }

// Expiry returns when the certificate expires. Without a certificate, that is the beginning of 1970.
func (b *Bundle) Expiry() time.Time {
	if leaf := b.latest().cert.Leaf; leaf != nil {
		return leaf.NotAfter
	}
	return time.Unix(0, 0)
}

// Server returns a configuration for servers that accept only clients with one of the roles. If no roles are given, it
// accepts a valid certificate of any role.
func (b *Bundle) Server(allow ...Role) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			f := b.latest()
			if f.cert.Leaf == nil {
				return nil, ErrNoCertificate
			}
			return &tls.Config{
				MinVersion:       tls.VersionTLS13,
				Certificates:     []tls.Certificate{f.cert},
				ClientAuth:       tls.RequireAndVerifyClientCert,
				ClientCAs:        f.pool,
				VerifyConnection: func(s tls.ConnectionState) error { return checkRole(s.PeerCertificates[0], allow) },
			}, nil
		},
	}
}

// OpenServer returns a configuration for servers that accept all clients, even those without a certificate. Their
// handlers have to authenticate clients in another way.
func (b *Bundle) OpenServer() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &b.latest().cert, nil },
	}
}

// MixedServer returns a configuration for servers that accept clients without a certificate, and those with a valid one.
// Their handlers tell them apart with From.
func (b *Bundle) MixedServer() *tls.Config {
	strict := b.Server()
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			config, err := strict.GetConfigForClient(hello)
			if err == nil {
				config.ClientAuth, config.VerifyConnection = tls.VerifyClientCertIfGiven, nil
			}
			return config, err
		},
	}
}

// Client returns a configuration for clients that connect only to servers with one of the roles.
func (b *Bundle) Client(allow ...Role) *tls.Config {
	config := clientConfig(func() (*x509.CertPool, error) {
		f := b.latest()
		return f.pool, f.check() // clearer than the alert with which the server would refuse
	}, allow)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &b.latest().cert, nil }
	config.ClientSessionCache = sessionsByCertificate{b, tls.NewLRUClientSessionCache(0)}
	return config
}

// AnonymousClient returns a configuration for clients without a certificate, which connect only to servers with one
// of the roles. authorities is called for each connection. It returns the trusted authorities in PEM.
func AnonymousClient(authorities func() ([]byte, error), allow ...Role) *tls.Config {
	return clientConfig(func() (*x509.CertPool, error) {
		raw, err := authorities()
		if err != nil {
			return nil, err
		}
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(raw) {
			return nil, errors.New("no PEM certificate among the certificate authorities")
		}
		return pool, nil
	}, allow)
}

func clientConfig(roots func() (*x509.CertPool, error), allow []Role) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		// Shoal's servers choose the first one. With the default list, each handshake would also compute a spare key for P-384,
		// which takes longer than all its other steps. P-256 remains for Go's FIPS mode.
		CurvePreferences: []tls.CurveID{tls.X25519MLKEM768, tls.CurveP256},
		// The standard check compares host names, which these certificates do not have. VerifyConnection checks the
		// chain and the role instead.
		InsecureSkipVerify: true, // replaced by VerifyConnection
		VerifyConnection: func(s tls.ConnectionState) error {
			pool, err := roots()
			if err != nil {
				return err
			}
			intermediates := x509.NewCertPool()
			for _, c := range s.PeerCertificates[1:] {
				intermediates.AddCert(c)
			}
			_, err = s.PeerCertificates[0].Verify(x509.VerifyOptions{
				Roots:         pool,
				Intermediates: intermediates,
				KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
			})
			if ClockAdvice(err) != "" {
				return datesError{err}
			} else if err != nil {
				return fmt.Errorf("server certificate: %w", err)
			}
			return checkRole(s.PeerCertificates[0], allow)
		},
	}
}

func checkRole(cert *x509.Certificate, allow []Role) error {
	id, err := Of(cert)
	if err != nil {
		return err
	}
	if len(allow) > 0 && !slices.Contains(allow, id.Role) {
		return fmt.Errorf("certificate of %s: its role may not do this (want one of %v)", id, allow)
	}
	return nil
}
