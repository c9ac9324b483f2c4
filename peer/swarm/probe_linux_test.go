package swarm

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// probed starts a node without pieces, and returns its address and a Prober of another node. change may be nil.
func probed(t *testing.T, s *swarmUnderTest, change func(*Config)) (string, *reach.Prober) {
	t.Helper()
	s.bePatient()
	s.configure = change
	c := s.client("n1")
	t.Cleanup(func() { _ = c.Close() })
	prober := &reach.Prober{}
	if s.ca != "" {
		_, prober.TLS = s.certificates("n2")
	}
	return c.Addr(), prober
}

// relay passes connections on to addr, and returns its own address. serve gets both ends of each.
func relay(t *testing.T, addr string, serve func(prober, node net.Conn)) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			prober, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer prober.Close()
				if node, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr); err == nil {
					defer node.Close()
					serve(prober, node)
				}
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return l.Addr().String()
}

// connect copies in both directions until the prober hangs up. Like a link, each direction loses the first segment of
// more than its limit, and with it all that follows.
func connect(prober, node net.Conn, limitToNode, limitToProber int) {
	var segment int
	if raw, err := prober.(*net.TCPConn).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { segment, _ = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG) })
	}
	pass := func(to, from net.Conn, limit int) {
		buf := make([]byte, noLimit)
		for {
			n, err := from.Read(buf)
			if err != nil || min(n, segment) > limit {
				_, _ = io.Copy(io.Discard, from)
				return
			}
			_, _ = to.Write(buf[:n])
		}
	}
	var back sync.WaitGroup
	back.Go(func() { pass(prober, node, limitToProber) })
	pass(node, prober, limitToNode)
	_ = node.Close()
	back.Wait()
}

const noLimit = 64 << 10

// The probe relies on how this package's server answers, which is the same in all releases.
func TestProbeFindsLostPackets(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tt := range map[string]struct {
		toNode, toProber int
		want             reach.Kind
	}{
		"a sound link":              {noLimit, noLimit, 0},
		"a tunnel":                  {1300, 1300, reach.LargePacketsLost},
		"jumbo frames to the node":  {8900, noLimit, reach.LargePacketsLost},
		"jumbo frames on the reply": {noLimit, 8900, reach.LargePacketsLost},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
				addr, prober := probed(t, s, nil)
				addr = relay(t, addr, func(prober, node net.Conn) { connect(prober, node, tt.toNode, tt.toProber) })
				got := reach.Cause{Kind: reach.NoData}
				wait.For(t, "a probe ends within its time", func() bool {
					got = prober.Probe(wait.Context(t), "n1", addr)
					return got.Kind != reach.NoData
				})
				if got.Kind != tt.want {
					t.Errorf("got %+v, want kind %d", got, tt.want)
				}
			})
		})
	}
}

func TestProbeOfBusyNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		addr, prober := probed(t, s, nil)
		prober.Slack = wait.Patience
		var both sync.WaitGroup
		both.Add(2)
		late := relay(t, addr, func(prober, node net.Conn) {
			both.Done()
			both.Wait() // until the probe has stalled, and has begun its second exchange
			connect(prober, node, noLimit, noLimit)
		})
		if got := prober.Probe(wait.Context(t), "n1", late); got.Kind != 0 {
			t.Errorf("a node that answers late: %+v", got)
		}

		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		accepted := make(chan struct{}, 1)
		frozen := relay(t, addr, func(prober, _ net.Conn) {
			select {
			case accepted <- struct{}{}:
			default:
				giveUp()
			}
			_, _ = io.Copy(io.Discard, prober)
		})
		if got := prober.Probe(ctx, "n1", frozen); got.Kind != reach.NoData {
			t.Errorf("a frozen node: %+v", got)
		}
	})
}

// cutAfter passes on so many bytes of the node. Then it resets the connection, or closes it in the normal way.
func cutAfter(bytes int64, reset bool) func(prober, node net.Conn) {
	return func(prober, node net.Conn) {
		var forth sync.WaitGroup
		defer forth.Wait()
		forth.Go(func() {
			_, _ = io.Copy(node, prober)
			_ = node.Close()
		})
		_, _ = io.CopyN(prober, node, bytes)
		if conn := prober.(*net.TCPConn); reset {
			_ = conn.SetLinger(0)
			_ = conn.Close()
		} else {
			_ = conn.CloseWrite()
		}
	}
}

func TestProbeFindsCutConnections(t *testing.T) {
	for name, tt := range map[string]struct {
		bytes       int64
		reset       bool
		short, long reach.Kind
	}{
		"closed at once":           {0, false, reach.Cut, reach.Cut},
		"reset within a handshake": {100, true, reach.Cut, reach.Cut},
		"reset after it":           {8 << 10, true, reach.Cut, reach.Cut},
		"closed after it":          {8 << 10, false, reach.Cut, reach.Cut},
		"reset within a piece":     {1 << 20, true, 0, reach.Cut},
		"a sound link":             {1 << 30, true, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
				addr, prober := probed(t, s, nil)
				prober.Slack = wait.Patience
				addr = relay(t, addr, cutAfter(tt.bytes, tt.reset))
				if got := prober.Probe(wait.Context(t), "n1", addr); got.Kind != tt.short {
					t.Errorf("got %+v, want kind %d", got, tt.short)
				}
				if got := prober.ProbeLong(wait.Context(t), "n1", addr); got.Kind != tt.long {
					t.Errorf("a long probe: got %+v, want kind %d", got, tt.long)
				}
			})
		})
	}
}

// A node without room for a connection does not look like a firewall.
func TestProbeOfFullNode(t *testing.T) {
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	full := newSharedListener(l, wait.Patience)
	defer full.Close()
	for range maxRangeConnsPerHost {
		full.rangeConns.add(&fakeConn{address: "127.0.0.1"})
	}
	prober := reach.Prober{Slack: wait.Patience}
	if got := prober.ProbeLong(wait.Context(t), "n1", l.Addr().String()); got.Kind != 0 {
		t.Errorf("got %+v", got)
	}
}

func TestProbeChecksTheCertificate(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, s *swarmUnderTest) {
		if s.ca == "" {
			return
		}
		addr, prober := probed(t, s, nil)
		prober.Slack = wait.Patience
		if got := prober.Probe(wait.Context(t), "n3", addr); got.Kind != reach.OtherNode {
			t.Errorf("another node has the address: %+v", got)
		}

		addr, _ = probed(t, s, func(c *Config) {
			strict := c.ServerTLS
			c.ServerTLS = &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
				config, err := strict.GetConfigForClient(hello)
				if err == nil {
					config.Time = func() time.Time { return time.Now().Add(-6 * time.Hour) }
				}
				return config, err
			}}
		})
		if got := prober.Probe(wait.Context(t), "n1", addr); got.Kind != reach.CertificateDates || !strings.Contains(got.Detail, "clocks") {
			t.Errorf("the other node's clock is behind: %+v", got)
		}
	})
}
