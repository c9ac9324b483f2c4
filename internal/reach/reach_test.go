package reach

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestSuspects(t *testing.T) {
	for _, tt := range []struct {
		name     string
		attempts string // every ten seconds: a = fails while alive, c = cut off while alive, d = no sign of life, b = busy, . = succeeds
		sure     bool
	}{
		{"a firewall", "aaa", true},
		{"a firewall that resets connections", "ccc", true},
		{"a restart", "adda.", false},
		{"a restart that ends connections", "cddc.", false},
		{"restarts in a row", "adadadad", false},
		{"a dead node that is still listed", "ddddddddd", false},
		{"all ports are closed", "ddddddddddddd", true},
		{"the firewall was opened", "aaaa.", false},
		{"a busy node", "bbbbbbbbb", false},
		{"no data ever moves", "bbbbbbbbbbbbb", true},
	} {
		var s Suspects
		now := time.Now()
		for _, attempt := range tt.attempts {
			now = now.Add(10 * time.Second)
			switch attempt {
			case '.':
				s.Forget("n")
			case 'c':
				s.Note("n", Failure{Alive: true, Cause: Cause{Kind: Cut}}, now)
			case 'b':
				s.Note("n", Failure{Alive: true, Cause: Cause{Kind: NoData}}, now)
			default:
				s.Note("n", Failure{Alive: attempt == 'a', Cause: Cause{Kind: Closed}}, now)
			}
		}
		if sure := len(s.Sure()) > 0; sure != tt.sure {
			t.Errorf("%s: reported: %t", tt.name, sure)
		}
	}
}

func TestExplainNamesEachCauseOnce(t *testing.T) {
	var failures []Failure
	for i, kind := range []Kind{LargePacketsLost, Closed, LargePacketsLost} {
		failures = append(failures, Failure{Node: fmt.Sprint("n", i), Ports: []string{"7072/TCP"}, Cause: Cause{Kind: kind}})
	}
	got := Explain(failures, "TCP 7072")
	for _, want := range []string{"port 7072/TCP of n0, n1, n2", "MTU", "allow TCP 7072"} {
		if strings.Count(got, want) != 1 {
			t.Errorf("want %q once in %q", want, got)
		}
	}
}

func TestExplainListen(t *testing.T) {
	own := func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("10.0.0.2")} }
	for _, tt := range []struct{ name, listen, other, want string }{
		{"an ordinary address", "10.0.0.2:7072", "10.0.0.1:7070", ""},
		{"a private IPv6 address", "[fd00::2]:7072", "[fd00::1]:7070", ""},
		{"the demo", "127.0.0.2:7072", "127.0.0.1:7070", ""},
		{"a tracker on this machine", "127.0.0.1:7072", "10.0.0.2:7070", ""},
		{"nobody else is known", "[::]:7072", "", ""},
		{"loopback", "127.0.0.1:7072", "10.0.0.1:7070", "only this machine"},
		{"loopback of IPv6", "[::1]:7072", "[fd00::1]:7070", "only this machine"},
		{"unspecified", "0.0.0.0:7072", "10.0.0.1:7070", "no machine"},
		{"unspecified on one machine", "[::]:7072", "127.0.0.1:7070", "no machine"},
		{"link-local", "169.254.0.2:7072", "10.0.0.1:7070", "one link"},
		{"a region on one link", "169.254.0.2:7072", "169.254.0.1:7070", ""},
		{"an address with an interface", "[fe80::2%eth0]:7072", "[fe80::1%eth0]:7070", "one link"},
	} {
		got := explainListen(tt.listen, []string{tt.other}, own)
		if !strings.Contains(got, tt.want) || strings.Contains(got, "--listen IP:7072") != (tt.want != "") {
			t.Errorf("%s: %q", tt.name, got)
		}
	}
}

func TestExplainDates(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	cert := &x509.Certificate{NotBefore: start, NotAfter: start.AddDate(0, 0, 1)}
	invalid := fmt.Errorf("server certificate: %w", x509.CertificateInvalidError{Cert: cert, Reason: x509.Expired})
	for _, tt := range []struct {
		name string
		err  error
		now  time.Time
		want string
	}{
		{"behind", invalid, start.Add(-6 * time.Hour), "not valid before 2030-01-01T00:00:00Z, which is about 6 hours ahead of this node's clock"},
		{"ahead", invalid, start.AddDate(0, 0, 91), "ended at 2030-01-02T00:00:00Z, which is about 90 days ago by this node's clock"},
		{"another error", errors.New("refused"), start, ""},
		{"no error", nil, start, ""},
	} {
		if got := ExplainDates(tt.err, "the tracker", tt.now); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: %q", tt.name, got)
		}
	}
}

func TestExplainClock(t *testing.T) {
	now := time.Now()
	for _, tt := range []struct {
		name          string
		tracker, sent time.Time
		want          string
	}{
		{"no time from the tracker", time.Time{}, now, ""},
		{"a small difference", now.Add(time.Minute), now, ""},
		{"the node has stood still", now.Add(-time.Hour), now.Add(-time.Hour), ""},
		{"behind", now.Add(6 * time.Hour), now, "about 6 hours behind the tracker's"},
		{"ahead", now.Add(-90 * 24 * time.Hour), now, "about 90 days ahead of the tracker's"},
	} {
		if got := ExplainClock(tt.tracker, tt.sent, now); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: %q", tt.name, got)
		}
	}
}
