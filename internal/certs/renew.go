package certs

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"net/url"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

// Renewer keeps the certificate in a folder valid, for the Bundle of its Load or Expect. If the issuer does not answer
// when the process starts, the process uses its old certificate as long as that is valid.
type Renewer struct {
	Dir string
	// Identity is the identity of this process. If Cluster is empty, the issuer decides it.
	Identity Identity
	// Authorities returns the trusted authorities in PEM. They may change.
	Authorities func() ([]byte, error)
	// Request sends a certificate signing request in PEM to the issuer, and returns the certificate in PEM.
	Request func(ctx context.Context, csr []byte) ([]byte, error)
	Log     *slog.Logger

	once   sync.Once
	shared *folder
}

func (r *Renewer) folder() *folder {
	r.once.Do(func() { r.shared = &folder{dir: r.Dir} })
	return r.shared
}

// Load returns a Bundle with the certificate that First has waited for.
func (r *Renewer) Load() (*Bundle, error) { return load(r.folder()) }

// Expect returns a Bundle whose certificate may be missing or expired. Connections fail until there is a valid one.
func (r *Renewer) Expect() *Bundle {
	b := &Bundle{folder: r.folder(), want: new(r.Identity)}
	b.current.Store(&files{pool: x509.NewCertPool(), self: r.Identity})
	return b
}

// renewCheckEvery is how often Run checks whether the authorities have changed. Such a change can invalidate a
// certificate before it expires.
const renewCheckEvery = 30 * time.Second

// renewRetry has short pauses at first, because the issuer may be starting at the same time.
var renewRetry = retry.Policy{Base: 200 * time.Millisecond, Max: 15 * time.Second}

// First waits until the folder has a valid certificate.
func (r *Renewer) First(ctx context.Context) error {
	for try := 0; ; try++ {
		authorities, leaf, err := r.check()
		if err == nil && leaf == nil {
			err = r.renew(ctx, authorities)
		}
		if err == nil {
			return nil
		}
		r.Log.Info("waiting for a certificate", "identity", r.Identity.String(), "error", err)
		if err := retry.Sleep(ctx, renewRetry.Pause(try)); err != nil {
			return err
		}
	}
}

// Run renews the certificate after half of its lifetime, or when its authority is no longer trusted. It returns when
// ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	spread := mathrand.Float64()
	for try := 0; ; {
		authorities, leaf, err := r.check()
		if err == nil && (leaf == nil || !time.Now().Before(renewAt(leaf, spread))) {
			err = r.renew(ctx, authorities)
		}
		pause := renewCheckEvery
		if err == nil {
			try = 0
			if leaf != nil {
				pause = min(pause, max(time.Until(renewAt(leaf, spread)), time.Second))
			}
		} else if ctx.Err() == nil {
			pause = renewRetry.Pause(try)
			try++
			r.Log.Warn("the certificate could not be renewed", "identity", r.Identity.String(), "error", err)
		}
		if retry.Sleep(ctx, pause) != nil {
			return nil
		}
	}
}

// renewAt returns when to renew a certificate: after half of its lifetime, plus jitter. spread is a random number from
// 0 to 1, so that processes that started together do not renew together. A certificate of 24 hours is renewed after 12
// to 14.4 hours.
func renewAt(leaf *x509.Certificate, spread float64) time.Time {
	issued := leaf.NotBefore.Add(skew)
	return issued.Add(time.Duration(float64(leaf.NotAfter.Sub(issued)) * (0.5 + 0.1*spread)))
}

// check updates ca.crt in the folder. It returns the certificate in the folder, or nil if there is no valid one.
func (r *Renewer) check() (authorities []byte, leaf *x509.Certificate, err error) {
	if authorities, err = r.Authorities(); err != nil {
		return nil, nil, fmt.Errorf("the trusted certificate authorities: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(authorities) {
		return nil, nil, errors.New("no PEM certificate among the trusted certificate authorities")
	}
	f, err := r.folder().read(nil)
	if err != nil || !r.Identity.admits(f.self) {
		return authorities, nil, nil // there is no certificate yet, or it is for another identity
	}
	if !bytes.Equal(f.raw.authorities, authorities) || r.folder().hasUnsaved() { // also with an invalid certificate: a peer runs with one
		r.save(contents{authorities: authorities, cert: f.raw.cert, key: f.raw.key})
	}
	if _, invalid := f.cert.Leaf.Verify(x509.VerifyOptions{Roots: pool}); invalid != nil {
		return authorities, nil, nil // it has expired, or its authority was replaced
	}
	return authorities, f.cert.Leaf, nil
}

// save replaces the files. If the disk refuses them, each check tries again.
func (r *Renewer) save(c contents) {
	hasWarned := r.folder().hasUnsaved()
	if err := r.folder().replace(c); err != nil && !hasWarned {
		r.Log.Warn("the certificate cannot be saved, so a restart will need the controller: check the disk", "dir", r.Dir, "error", err)
	}
}

// renew creates a key, and gets a certificate for it.
func (r *Renewer) renew(ctx context.Context, authorities []byte) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{URIs: []*url.URL{r.Identity.uri()}}, key)
	if err != nil {
		return err
	}
	cert, err := r.Request(ctx, pemBlock("CERTIFICATE REQUEST", csr))
	if err != nil {
		return err
	}
	encoded, err := keyPEM(key)
	if err != nil {
		return err
	}
	r.save(contents{authorities: authorities, cert: cert, key: encoded})
	f, err := r.folder().read(nil)
	if err != nil {
		return fmt.Errorf("the certificate from the issuer: %w", err)
	}
	r.Log.Info("got a certificate", "identity", f.self.String(), "expires", f.cert.Leaf.NotAfter)
	if now, leaf := time.Now(), f.cert.Leaf; now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		r.Log.Warn("the new certificate is not valid now: set the clocks of this machine and of the controller's (NTP)",
			"issued", leaf.NotBefore.Add(skew))
	}
	return nil
}

// ParseRequest parses a signing request in PEM. It returns the identity that the certificate should have. The caller
// has to check that the sender is entitled to that identity.
func ParseRequest(csr []byte) (Identity, *x509.CertificateRequest, error) {
	block, _ := pem.Decode(csr)
	if block == nil {
		return Identity{}, nil, errors.New("no certificate signing request in PEM")
	}
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err == nil {
		err = request.CheckSignature()
	}
	if err != nil {
		return Identity{}, nil, fmt.Errorf("certificate signing request: %w", err)
	}
	id, err := ofURIs(request.URIs)
	return id, request, err
}
