//go:build linux

package components

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/wire"
)

// If pins.json is damaged, all models count as mounted. A peer without a kubelet has to correct this, because it could never
// remove them otherwise.
func TestPinsWithoutKubelet(t *testing.T) {
	dir := t.TempDir()
	s, err := store.Open(t.Context(), store.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.Pin(digest.FromString("a model"), store.Mounted); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	bt, err := swarm.New(swarm.Config{Listener: l})
	if err != nil {
		t.Fatal(err)
	}
	defer bt.Close()
	node, err := peer.New(peer.Config{Name: "n", Store: s, Swarm: bt, Models: []wire.DesiredModel{{Name: "m", Reference: "example.com/m:v1"}}})
	if err != nil {
		t.Fatal(err)
	}
	run, err := (&peerFlags{dir: dir}).newDriver(node)
	if err == nil {
		err = run(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	if pins := s.Pins()[store.Mounted]; len(pins) > 0 {
		t.Errorf("pinned as mounted: %v", pins)
	}
	if saved, err := os.ReadFile(filepath.Join(dir, "pins.json")); err != nil || string(saved) != "{}" {
		t.Errorf("pins.json: %s, %v", saved, err)
	}
}

func TestOwnCertificateNamesTheClock(t *testing.T) {
	ca, dir := filepath.Join(t.TempDir(), "ca"), t.TempDir()
	if err := certs.CreateCA(ca); err != nil {
		t.Fatal(err)
	}
	if err := certs.Issue(ca, dir, certs.Identity{Role: certs.Node, Name: "n1"}); err != nil {
		t.Fatal(err)
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	for off, want := range map[time.Duration]string{
		0: "", -time.Hour: "", -6 * time.Hour: wire.ProblemWrongClock, 400 * 24 * time.Hour: wire.ProblemCertificate,
	} {
		var got wire.Problem
		if all := certificateProblems(bundle, time.Now().Add(off)); len(all) > 0 {
			got = all[0]
		}
		if got.Reason != want || strings.Contains(got.Message, "clock") != (want != "") {
			t.Errorf("with a clock that is off by %s: %+v", off, got)
		}
	}
}
