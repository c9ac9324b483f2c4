package certs

import (
	"crypto/tls"
	"net/http"
	"time"
)

// RefuseExpired keeps a client from using a connection after its certificate has expired. TLS checks a certificate only
// when the connection begins, and a busy connection can stay open for days.
//
// In the last fifth of its life, but at most for an hour, each answer closes the connection. A client that has renewed its
// certificate shows the new one on its next connection, and notices nothing.
func RefuseExpired(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			leaf := r.TLS.PeerCertificates[0]
			left := time.Until(leaf.NotAfter)
			if left < 0 {
				// A status such as 403 would tell a peer that it may not have an image.
				panic(http.ErrAbortHandler)
			}
			if left < min(leaf.NotAfter.Sub(leaf.NotBefore.Add(skew))/5, time.Hour) {
				w.Header().Set("Connection", "close")
			}
		}
		next.ServeHTTP(w, r)
	})
}

// Start returns when the certificate becomes valid. Without a certificate, that is the zero time.
func (b *Bundle) Start() time.Time {
	if leaf := b.latest().cert.Leaf; leaf != nil {
		return leaf.NotBefore
	}
	return time.Time{}
}

// Overdue reports whether less than a quarter of the certificate's life is left. A Renewer replaces it after half of it.
// It is false while there is no certificate.
func (b *Bundle) Overdue(now time.Time) bool {
	leaf := b.latest().cert.Leaf
	return leaf != nil && leaf.NotAfter.Sub(now) < leaf.NotAfter.Sub(leaf.NotBefore.Add(skew))/4
}

// sessionsByCertificate resumes only TLS sessions that began with the current certificate. In a resumed session, the
// server sees the certificate of the first connection, so it would never see a renewed one.
type sessionsByCertificate struct {
	bundle *Bundle
	cache  tls.ClientSessionCache
}

func (s sessionsByCertificate) key(server string) string {
	if leaf := s.bundle.latest().cert.Leaf; leaf != nil {
		return server + " " + leaf.SerialNumber.String()
	}
	return server
}

// Get implements tls.ClientSessionCache.
func (s sessionsByCertificate) Get(server string) (*tls.ClientSessionState, bool) {
	return s.cache.Get(s.key(server))
}

// Put implements tls.ClientSessionCache.
func (s sessionsByCertificate) Put(server string, session *tls.ClientSessionState) {
	s.cache.Put(s.key(server), session)
}
