package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// The files that Issue writes and Load reads.
const (
	caCertFile = "ca.crt"
	caKeyFile  = "ca.key"
	certFile   = "tls.crt"
	keyFile    = "tls.key"
)

// contents are the three files of a Bundle, in PEM.
type contents struct{ authorities, cert, key []byte }

func (c contents) equal(other contents) bool {
	return bytes.Equal(c.authorities, other.authorities) && bytes.Equal(c.cert, other.cert) && bytes.Equal(c.key, other.key)
}

// writeTo writes the files. A process that reads them at the same time may find a certificate that does not match the
// key. It then keeps its previous files, and reads again later.
func (c contents) writeTo(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return errors.Join(
		disk.WriteFileNoSync(filepath.Join(dir, caCertFile), c.authorities, 0o644),
		disk.WriteFileNoSync(filepath.Join(dir, keyFile), c.key, 0o600),
		disk.WriteFileNoSync(filepath.Join(dir, certFile), c.cert, 0o644),
	)
}

// files is a snapshot of the files in a folder.
type files struct {
	raw  contents
	cert tls.Certificate // without a Leaf while there is no certificate
	pool *x509.CertPool
	self Identity
}

// folder has the files of a Bundle. What its disk refuses stays in memory, so that a failed disk does not also cut the
// process off from the others when its certificate expires.
type folder struct {
	dir     string
	unsaved atomic.Pointer[contents]
}

// replace changes what read returns, even if it cannot write the files and returns an error.
func (d *folder) replace(c contents) error {
	d.unsaved.Store(&c)
	err := c.writeTo(d.dir)
	if err == nil {
		d.unsaved.Store(nil)
	}
	return err
}

func (d *folder) hasUnsaved() bool { return d.unsaved.Load() != nil }

// read returns the files, or old if they have not changed.
func (d *folder) read(old *files) (*files, error) {
	raw, err := d.contents()
	if err != nil {
		return nil, fmt.Errorf("certificate in %s: %w (make one with `shoal certs issue`, or pass --plaintext for a trial)", d.dir, err)
	}
	if old != nil && raw.equal(old.raw) {
		return old, nil
	}
	f := files{raw: raw, pool: x509.NewCertPool()}
	if f.cert, err = tls.X509KeyPair(raw.cert, raw.key); err != nil {
		return nil, fmt.Errorf("certificate in %s: %w", d.dir, err)
	}
	if !f.pool.AppendCertsFromPEM(raw.authorities) {
		return nil, fmt.Errorf("certificate authority in %s: %s holds no PEM certificate", d.dir, caCertFile)
	}
	if f.self, err = Of(f.cert.Leaf); err != nil {
		return nil, fmt.Errorf("certificate in %s: %w", d.dir, err)
	}
	return &f, nil
}

func (d *folder) contents() (contents, error) {
	if c := d.unsaved.Load(); c != nil {
		return *c, nil
	}
	var raw [3][]byte
	for i, name := range []string{caCertFile, certFile, keyFile} {
		var err error
		if raw[i], err = userinput.ReadFile(filepath.Join(d.dir, name), userinput.MaxSettings); err != nil {
			return contents{}, err
		}
	}
	return contents{authorities: raw[0], cert: raw[1], key: raw[2]}, nil
}
