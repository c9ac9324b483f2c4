package authority

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
)

// TestReplacement replaces the authority in rounds of ten minutes. In each round, all components must accept every
// certificate that is still valid. That includes a component that has read the trusted authorities an hour ago.
func TestReplacement(t *testing.T) {
	const life = time.Hour
	for _, shared := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			first, err := certs.NewAuthority()
			if err != nil {
				t.Fatal(err)
			}
			second, err := certs.NewAuthority()
			if err != nil {
				t.Fatal(err)
			}
			key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			if err != nil {
				t.Fatal(err)
			}
			s := state{signer: first}
			given := first
			var (
				trusted []*x509.CertPool // by round
				signed  []*x509.Certificate
				steps   []step
				keys    [][][]byte // of the gossip, by round
			)
			const rounds = 6 // per hour
			for now := range 8 * rounds {
				if now == rounds {
					given = second
				}
				var user *certs.Authority
				if shared {
					user = given
				}
				what, _ := s.dueStep(time.Now(), life, user, !shared && now == rounds)
				if what != stay {
					steps = append(steps, what)
				}
				s = s.afterStep(what, time.Now(), second)
				data, err := s.data()
				if err != nil {
					t.Fatal(err)
				}
				if s, err = parseState(data); err != nil { // as another controller would read it
					t.Fatal(err)
				}
				pool := x509.NewCertPool()
				pool.AppendCertsFromPEM(s.trusted())
				trusted = append(trusted, pool)
				leaf, err := s.signer.Sign(certs.Identity{Role: certs.Mirror}, key.Public(), life)
				if err != nil {
					t.Fatal(err)
				}
				block, _ := pem.Decode(leaf)
				cert, err := x509.ParseCertificate(block.Bytes)
				if err != nil {
					t.Fatal(err)
				}
				signed, keys = append(signed, cert), append(keys, s.gossipKeys())
				for before := max(0, now-rounds+1); before <= now; before++ {
					if !canRead(keys[now], keys[before]) || !canRead(keys[before], keys[now]) {
						t.Fatalf("round %d: the gossip is split from nodes with the keys of round %d", now, before)
					}
					if _, err := signed[before].Verify(x509.VerifyOptions{Roots: pool}); err != nil {
						t.Fatalf("round %d: a certificate of round %d: %v", now, before, err)
					}
					if _, err := cert.Verify(x509.VerifyOptions{Roots: trusted[before]}); err != nil {
						t.Fatalf("round %d: a new certificate, by the authorities of round %d: %v", now, before, err)
					}
				}
				time.Sleep(time.Hour / rounds)
			}
			if last := s.gossipKeys(); len(last) != 1 || canRead(last, keys[0]) || !bytes.Equal(last[0], second.GossipKey()) {
				t.Error("the gossip does not use only the key of the second authority")
			}
			if len(steps) != 3 || !sameAuthority(s.signer, second) || s.old != nil {
				t.Errorf("steps %v; the second one signs: %t; the first one is trusted: %t", steps, sameAuthority(s.signer, second), s.old != nil)
			}
		})
	}
}

// canRead reports whether a node with the keys of reader can read the gossip of a node with the keys of writer.
func canRead(reader, writer [][]byte) bool {
	return slices.ContainsFunc(reader, func(key []byte) bool { return bytes.Equal(key, writer[0]) })
}
