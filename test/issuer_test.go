package test

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/tracker/wire"
)

// issuer does for a region what the controller does for a cluster, without an API server. It believes every request.
type issuer struct {
	flags    []string // for a peer
	ca       *certs.Authority
	down     atomic.Bool
	expired  atomic.Bool // it issues one more certificate, which has expired, and is down afterwards
	settings atomic.Pointer[certs.NodeSettings]
}

// newIssuer starts an issuer. Like the controller of an earlier release, it has no settings at first.
func (r *region) newIssuer() *issuer {
	t := r.t
	t.Helper()
	caFile, token := r.Path("ca", "ca.crt"), r.Path("token")
	writeFile(t, token, []byte("token"))
	cert, certErr := os.ReadFile(caFile)
	key, keyErr := os.ReadFile(r.Path("ca", "ca.key"))
	ca, caErr := certs.ParseAuthority(cert, key)
	own, err := certs.Load(r.issue("controller"))
	if err := errors.Join(certErr, keyErr, caErr, err); err != nil {
		t.Fatal(err)
	}
	i := &issuer{ca: ca}
	server := httptest.NewUnstartedServer(i)
	server.Listener = tls.NewListener(server.Listener, own.OpenServer())
	server.Start()
	t.Cleanup(server.Close)
	i.flags = []string{"--issuer", "https://" + server.Listener.Addr().String(), "--issuer-ca", caFile, "--issuer-token", token}
	return i
}

// ServeHTTP implements http.Handler.
func (i *issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch settings := i.settings.Load(); {
	case i.down.Load():
		panic(http.ErrAbortHandler)
	case r.URL.Path == certs.NodeSettingsPath && settings != nil:
		_ = json.NewEncoder(w).Encode(settings)
	case r.URL.Path == certs.CertificatesPath:
		csr, _ := io.ReadAll(r.Body)
		id, request, err := certs.ParseRequest(csr)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		life := time.Hour
		if i.expired.Swap(false) {
			life = -time.Minute
			i.down.Store(true)
		}
		cert, _ := i.ca.Sign(id, request.PublicKey, life) // the peer refuses an empty answer
		_, _ = w.Write(cert)
	default:
		http.NotFound(w, r)
	}
}

func (i *issuer) sendKeys() {
	i.settings.Store(&certs.NodeSettings{Zone: "east", GossipKeys: [][]byte{i.ca.GossipKey()}})
}

func (r *region) hasReady(d *daemon, model string) bool {
	return slices.ContainsFunc(r.status(d).Models, func(m wire.ModelProgress) bool { return m.Name == model && m.State == "Ready" })
}

// nodesInZone returns the nodes that the tracker names to a new node of a zone.
func (r *region) nodesInZone(layer model.Layer, zone string) (names []string) {
	t := r.t
	t.Helper()
	tracker, err := r.Client(t.Context(), "node/new")
	must(t, err)
	defer tracker.Close()
	key := wire.Key{Digest: layer.Digest, Root: layer.Root}
	announce := wire.Announce{Node: "new", Addr: r.Tracker.Listen, Zone: zone, Size: layer.Size, Have: []byte{0}}
	reply, err := tracker.Announce(t.Context(), key, announce)
	announce.Left = true
	if _, leaveErr := tracker.Announce(t.Context(), key, announce); err != nil || leaveErr != nil {
		t.Fatal(err, leaveErr)
	}
	for _, p := range reply.Peers {
		names = append(names, p.Node)
	}
	return names
}

// A peer restarts with an expired certificate while everything else is down. It has its model, and gets no other one
// until the issuer is back.
func TestExpiredCertificate(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	i := r.newIssuer()
	for _, tag := range []string{"v1", "v2"} {
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "weights"), []byte(tag))
		r.push(dir, tag)
	}
	n := r.addNode(i.flags...)
	r.setDesired("v1")
	r.awaitReady(n, "v1")
	r.kill(n, r.Tracker, r.Mirror)

	if err := os.RemoveAll(r.Path("certs", "node")); err != nil {
		t.Fatal(err)
	}
	i.down.Store(true)
	r.start(n)
	r.until("the model is ready without any certificate", func() bool { return r.hasReady(n, "v1") })
	i.expired.Store(true)
	i.down.Store(false)
	r.until("the node has an expired certificate", func() bool { return r.metric(n, "shoal_certificate_expiry_timestamp_seconds") > 0 })
	r.kill(n)
	r.start(n, "--model", "v2="+r.reference("v2"))
	r.until("the model is ready with an expired certificate", func() bool { return r.hasReady(n, "v1") })
	r.get(n, "/readyz")

	r.start(r.Tracker)
	r.start(r.Mirror)
	r.until("the node says why it gets no other model", func() bool {
		return slices.ContainsFunc(r.status(n).Models, func(m wire.ModelProgress) bool { return strings.Contains(m.Error, "expired at") })
	})
	i.down.Store(false)
	r.until("the node has recovered", func() bool { return r.hasReady(n, "v2") })
}

// Peers work with a controller that sends no keys, and gossip when it does. They follow a change of the keys. After a
// restart with everything down, they find each other again.
func TestKeysFromIssuer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRegion(t, 0)
	i := r.newIssuer()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "weights"), []byte("v1"))
	layer := r.push(dir, "v1").Layers[0]
	r.setDesired("v1")
	// Another program has the port of the first node. Its address has brackets, as in the chart.
	taken, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.2:"+ports.Port(t))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	_, port, _ := net.SplitHostPort(taken.Addr().String())
	first := r.addNode(append([]string{"--gossip", "[127.0.0.2]:" + port}, i.flags...)...)
	second := r.addNode(append([]string{"--gossip", "127.0.0.3:0", "--zone", "west", "--join", taken.Addr().String()}, i.flags...)...)
	for _, n := range r.Nodes {
		r.awaitReady(n, "v1")
	}

	i.sendKeys()
	r.until("the first node reports its port", func() bool {
		problems := r.status(first).Problems
		return len(problems) == 1 && problems[0].Reason == "PeersUnreachable" && strings.Contains(problems[0].Message, ":"+port)
	})
	_ = taken.Close()
	met := func() bool {
		return strings.Contains(r.get(second, "/metrics"), "\nshoal_gossip_peers 2\n") && len(r.status(first).Problems) == 0
	}
	r.until("the nodes gossip", met)
	for zone, want := range map[string]string{"east": first.Name, "west": second.Name} { // --zone wins
		r.until(want+" is in the zone "+zone, func() bool { return slices.Equal(r.nodesInZone(layer, zone), []string{want}) })
	}
	r.until("the second node remembers the first", func() bool {
		_, err := os.Stat(filepath.Join(second.Dir, "node", "contacts"))
		return err == nil
	})

	i.settings.Store(&certs.NodeSettings{GossipKeys: [][]byte{bytes.Repeat([]byte{1}, 32)}})
	third := r.addNode(append([]string{"--gossip", "127.0.0.4:0", "--join", taken.Addr().String()}, i.flags...)...)
	r.until("the running nodes use the key that a new node gets", func() bool {
		return strings.Contains(r.get(third, "/metrics"), "\nshoal_gossip_peers 3\n") && r.metric(second, "shoal_gossip_peers") == 3
	})

	i.down.Store(true)
	r.kill(first, second, third, r.Tracker, r.Mirror)
	at := slices.Index(second.Args, "--join")
	second.Args = slices.Delete(second.Args, at, at+2)
	r.start(first)
	r.start(second)
	r.until("the nodes gossip again", met)
}
