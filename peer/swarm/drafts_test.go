package swarm

import (
	"crypto/tls"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestControllerGetsNoBitTorrent: the node answers a handshake for its swarm only to other nodes.
func TestControllerGetsNoBitTorrent(t *testing.T) {
	s := newSwarm(t, testSize)
	defer s.close()
	s.ca = t.TempDir()
	if err := certs.CreateCA(s.ca); err != nil {
		t.Fatal(err)
	}
	issue := func(id certs.Identity) *certs.Bundle {
		dir := t.TempDir()
		if err := certs.Issue(s.ca, dir, id); err != nil {
			t.Fatal(err)
		}
		bundle, err := certs.Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		return bundle
	}
	other := issue(certs.Identity{Role: certs.Node, Name: "other"})
	s.configure = func(cfg *Config) { cfg.ServerTLS = other.Server(certs.Node, certs.Controller) }
	n := s.start(none)
	var handshake []byte
	wait.For(t, "the swarm", func() bool {
		n.client.mu.Lock()
		defer n.client.mu.Unlock()
		for hash := range n.client.sessions {
			handshake = slices.Concat([]byte("\x13BitTorrent protocol"), make([]byte, 8), hash[:], []byte("-XX0000-123456789012"))
		}
		return handshake != nil
	})
	shakeHands := func(who *certs.Bundle) error {
		conn, err := (&tls.Dialer{Config: who.Client(certs.Node)}).DialContext(wait.Context(t), "tcp", n.client.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(wait.Patience))
		if _, err := conn.Write(handshake); err != nil {
			return err
		}
		_, err = io.ReadFull(conn, make([]byte, len(handshake)))
		return err
	}
	wait.Until(t, func() error { return shakeHands(other) })
	if shakeHands(issue(certs.Identity{Role: certs.Controller})) == nil {
		t.Error("the controller has got a handshake")
	}
}
