package certs

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

// newIssuer returns a function that signs all requests. It fails while down is true.
func newIssuer(t *testing.T, signer **Authority, life time.Duration, down *bool, issued *int) func(context.Context, []byte) ([]byte, error) {
	return func(_ context.Context, csr []byte) ([]byte, error) {
		if *down {
			return nil, errors.New("no answer")
		}
		id, request, err := ParseRequest(csr)
		if err != nil {
			t.Error(err)
			return nil, err
		}
		id.Cluster = "beijing-1"
		*issued++
		return (*signer).Sign(id, request.PublicKey, life)
	}
}

// handshake connects client to server, and returns the error of either.
func handshake(server, client *tls.Config) error {
	l := bufconn.Listen(1 << 16) // net.Pipe has no buffer, and both ends write first
	defer l.Close()
	answered := make(chan error, 1)
	go func() {
		conn, err := tls.NewListener(l, server).Accept()
		if err == nil {
			_, err = conn.Write([]byte{1}) // in TLS 1.3, a client gets the server's refusal when it reads
			err = errors.Join(err, conn.Close())
		}
		answered <- err
	}()
	conn, err := l.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = tls.Client(conn, client).Read(make([]byte, 1))
	return errors.Join(err, <-answered)
}

// TestRenewer runs two processes for more than a day of virtual time. They can always connect to each other while
// their certificates are renewed, their issuer does not answer for a while, and their authority is replaced.
func TestRenewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, err := NewAuthority()
		if err != nil {
			t.Fatal(err)
		}
		two, err := NewAuthority()
		if err != nil {
			t.Fatal(err)
		}
		var (
			signer  = one
			trusted = one.CertPEM()
			down    bool
			issued  int
			bundles []*Bundle
		)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for _, id := range []Identity{{Role: Node, Name: "n1"}, {Role: Tracker}} {
			r := &Renewer{
				Dir: t.TempDir(), Identity: id, Log: slog.New(slog.DiscardHandler),
				Authorities: func() ([]byte, error) { return trusted, nil },
				Request:     newIssuer(t, &signer, 4*time.Hour, &down, &issued),
			}
			if err := r.First(ctx); err != nil {
				t.Fatal(err)
			}
			b, err := r.Load()
			if err != nil {
				t.Fatal(err)
			}
			bundles = append(bundles, b)
			go func() { _ = r.Run(ctx) }()
		}
		if want := (Identity{Role: Node, Name: "n1", Cluster: "beijing-1"}); bundles[0].Identity() != want {
			t.Fatalf("the certificate is of %v, want %v", bundles[0].Identity(), want)
		}
		server, client := bundles[1].Server(Node), bundles[0].Client(Tracker)
		pass := func(hours float64) {
			t.Helper()
			for range int(hours * 4) {
				time.Sleep(time.Hour / 4)
				if err := handshake(server, client); err != nil {
					t.Fatalf("%v: %v", time.Now(), err)
				}
			}
		}
		pass(12)
		if issued < 10 || issued > 14 { // the first two, and one for each 2 to 2.4 hours
			t.Errorf("%d certificates in twelve hours for two processes", issued)
		}
		down = true
		pass(1.5)
		down = false
		pass(4)
		trusted = append(one.CertPEM(), two.CertPEM()...)
		pass(5)
		signer = two
		pass(5)
		trusted = two.CertPEM()
		pass(5)

		// The authority is replaced without notice, as after a theft.
		before := issued
		signer, trusted = one, one.CertPEM()
		time.Sleep(time.Minute)
		if err := handshake(server, client); err != nil || issued != before+2 {
			t.Errorf("a minute after a sudden replacement: %d new certificates, %v", issued-before, err)
		}
	})
}

// TestRenewerWithFailedDisk: a process outlives several certificates without its disk, and saves the last one when the
// disk is back.
func TestRenewerWithFailedDisk(t *testing.T) {
	for name, failsAtStart := range map[string]bool{"at the start": true, "later": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { renewWithFailedDisk(t, failsAtStart) })
		})
	}
}

func renewWithFailedDisk(t *testing.T, failsAtStart bool) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca, err := NewAuthority()
	must(err)
	var log strings.Builder
	volume, down, issued := filepath.Join(t.TempDir(), "volume"), false, 0
	r := &Renewer{
		Dir: filepath.Join(volume, "certs"), Identity: Identity{Role: Mirror}, Log: slog.New(slog.NewTextHandler(&log, nil)),
		Authorities: func() ([]byte, error) { return ca.CertPEM(), nil }, Request: newIssuer(t, &ca, time.Hour, &down, &issued),
	}
	failDisk := func() { must(errors.Join(os.RemoveAll(volume), os.WriteFile(volume, nil, 0o600))) } // also for root
	if failsAtStart {
		failDisk()
	}
	must(r.First(t.Context()))
	b, err := r.Load()
	must(err)
	failDisk()
	go func() { _ = r.Run(t.Context()) }()
	for range 20 {
		time.Sleep(time.Hour / 4)
		must(handshake(b.Server(Mirror), b.Client(Mirror)))
	}
	synctest.Wait()
	if warnings := strings.Count(log.String(), "cannot be saved"); warnings != 1 || issued > 12 {
		t.Errorf("%d warnings and %d certificates in five hours:\n%s", warnings, issued, &log)
	}

	must(os.Remove(volume))
	time.Sleep(2 * renewCheckEvery)
	synctest.Wait()
	saved, err := Load(r.Dir)
	must(err)
	must(saved.Check())
}

// TestRenewerFirst: when a process uses the certificate in its folder, and when it gets a new one.
func TestRenewerFirst(t *testing.T) {
	one, err := NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	two, err := NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name    string
		trusted *Authority
		node    string
		cluster string
		want    int
	}{
		{name: "a restart", trusted: one, node: "n1", want: 0},
		{name: "a restart in a cluster of the same name", trusted: one, node: "n1", cluster: "beijing-1", want: 0},
		{name: "a cluster that was renamed", trusted: one, node: "n1", cluster: "beijing-2", want: 1},
		{name: "another node's folder", trusted: one, node: "n2", want: 1},
		{name: "installed anew, with another authority", trusted: two, node: "n1", want: 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir, signer, down, issued := t.TempDir(), one, false, 0
			r := Renewer{Dir: dir, Identity: Identity{Role: Node, Name: "n1"}, Log: slog.New(slog.DiscardHandler),
				Authorities: func() ([]byte, error) { return one.CertPEM(), nil }, Request: newIssuer(t, &signer, time.Hour, &down, &issued)}
			if err := r.First(t.Context()); err != nil {
				t.Fatal(err)
			}
			issued, signer = 0, tt.trusted
			r.Identity.Name, r.Identity.Cluster = tt.node, tt.cluster
			r.Authorities = func() ([]byte, error) { return tt.trusted.CertPEM(), nil }
			if err := r.First(t.Context()); err != nil {
				t.Fatal(err)
			}
			b, err := Load(dir)
			if err != nil {
				t.Fatal(err)
			}
			if issued != tt.want || b.Identity().Name != tt.node {
				t.Errorf("%d certificates, the last of %v", issued, b.Identity())
			}
		})
	}
}
