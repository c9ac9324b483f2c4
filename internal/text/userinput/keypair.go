package userinput

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"sync/atomic"
)

// FollowKeyPair reads a certificate and its key, which is in the same file if keyFile is "". The result reads them again at
// each call, and returns the last pair that was valid. owner is "client" or "server", for errors.
func FollowKeyPair(owner, certFile, keyFile string) (current func() *tls.Certificate, _ error) {
	keyFile = cmp.Or(keyFile, certFile)
	first, err := readKeyPair(owner, certFile, keyFile)
	if err != nil {
		return nil, err
	}
	var last atomic.Pointer[tls.Certificate]
	last.Store(first)
	return func() *tls.Certificate {
		if renewed, err := readKeyPair(owner, certFile, keyFile); err == nil { // the two files do not change at the same moment
			last.Store(renewed)
		}
		return last.Load()
	}, nil
}

func readKeyPair(owner, certFile, keyFile string) (*tls.Certificate, error) {
	cert, err := ReadFile(certFile, MaxSettings)
	if err != nil {
		return nil, fmt.Errorf("%s certificate: %w", owner, err)
	}
	key, err := ReadFile(keyFile, MaxSettings)
	if err != nil {
		return nil, fmt.Errorf("%s key: %w", owner, err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("%s certificate %s with the key in %s: %w; name a certificate and its key, "+
			"both in PEM and without a password", owner, certFile, keyFile, err)
	}
	return &pair, nil
}
