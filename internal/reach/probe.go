// Package reach finds out why a node cannot share with other nodes, and says so in words for users. Package peer
// tries the neighbour that the tracker names, and package peer/gossip the peers that it knows.
//
// A failure is reported only if neither a restart, a dead node nor a busy one explains it.
package reach

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
)

const (
	// dialTime limits the wait for a TCP connection. It leaves time to repeat a lost packet.
	dialTime = 2 * time.Second
	// exchangeTime limits an exchange of data, which usually takes milliseconds.
	exchangeTime = 10 * time.Second
	// stallTime is how long an exchange may take before a second one with small packets begins.
	stallTime = time.Second
	// cutTime is how soon a connection has to end to count as Cut. A busy node closes one that has waited for 5 seconds.
	cutTime = 3 * time.Second
	// smallSegment is the size of TCP segments that every network carries (RFC 9293, section 3.7.1).
	smallSegment = 536
	// burst is how many bytes are sent at once. They fill a jumbo frame of 9,000 bytes.
	burst = 10 << 10
	// echoed is the length of the query that comes back: see request. maxAnswer limits the answer.
	echoed, maxAnswer = 4608, 64 << 10
	// healthyEvery is how often a node without a known failure is probed. A probe moves about 45 KiB, and traffic
	// between zones is paid for.
	healthyEvery = 30 * time.Second
	// longRounds is how many bursts a long probe exchanges over one connection. The other node sends about 1 MiB.
	longRounds = 48
)

// Prober proves that data moves to and from the port on which other nodes exchange pieces.
type Prober struct {
	// Listen is the IP:port at which this node exchanges pieces. Like transfers, probes come from its IP address.
	Listen string
	// TLS is the client side of mutual TLS with other nodes. nil means plain text.
	TLS *tls.Config
	// Slack lengthens all time limits. It is for tests.
	Slack time.Duration

	mu        sync.Mutex
	healthyAt time.Time
}

// TakeTurn reports whether a node without a known failure should be probed now.
func (p *Prober) TakeTurn(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.healthyAt) < healthyEvery {
		return false
	}
	p.healthyAt = now
	return true
}

// Accepts reports whether a TCP connection to addr is accepted. The kernel also does that for a frozen process.
func Accepts(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: dialTime}).DialContext(ctx, "tcp", addr)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil
}

// Probe exchanges data with the node at addr. name is as in its certificate (certs.Identity.Qualify). The result is
// the zero value if the data has moved.
//
// A stalled exchange proves little, because the node may be busy. So it is compared with a second one that differs
// only in the size of its packets. A busy node or link delays both.
func (p *Prober) Probe(ctx context.Context, name, addr string) Cause {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(ctx, exchangeTime+p.Slack)
	defer cancel()
	conn, err := p.dialer().DialContext(ctx, "tcp", addr)
	if err != nil {
		return Cause{Kind: Closed}
	}
	opened, large := time.Now(), make(chan Cause, 1)
	running.Go(func() {
		if err := p.exchange(ctx, conn, name, 1); isCut(err) && time.Since(opened) < cutTime+p.Slack {
			large <- Cause{Kind: Cut}
		} else {
			large <- causeOf(err, name)
		}
	})
	select {
	case cause := <-large:
		return cause
	case <-time.After(stallTime):
	}
	began := time.Now()
	if err := p.exchangeSmallPackets(ctx, name, addr); err != nil {
		return <-large
	}
	select {
	case cause := <-large:
		return cause
	case <-time.After(2*stallTime + 4*time.Since(began) + p.Slack):
		return Cause{Kind: LargePacketsLost}
	}
}

// ProbeLong is Probe, and also finds a firewall that ends connections only after they have carried more data. A slow link
// may not carry all of it in time, which is no failure.
func (p *Prober) ProbeLong(ctx context.Context, name, addr string) Cause {
	if cause := p.Probe(ctx, name, addr); cause.Kind != 0 {
		return cause
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTime+p.Slack)
	defer cancel()
	conn, err := p.dialer().DialContext(ctx, "tcp", addr)
	if err == nil && isCut(p.exchange(ctx, conn, name, longRounds)) {
		return Cause{Kind: Cut}
	}
	return Cause{}
}

// isCut reports whether the other side, or something on the way, has ended a connection.
func isCut(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func (p *Prober) dialer() *net.Dialer {
	d := &net.Dialer{Timeout: dialTime + p.Slack}
	if own, err := netip.ParseAddrPort(p.Listen); err == nil && IsRoutable(p.Listen) {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(own.Addr(), 0))
	}
	return d
}

func (p *Prober) exchangeSmallPackets(ctx context.Context, name, addr string) error {
	d := p.dialer()
	d.Control = limitSegments
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return p.exchange(ctx, conn, name, 1)
}

// exchange sends a burst and receives one in each round, and closes the connection.
func (p *Prober) exchange(ctx context.Context, raw net.Conn, name string, rounds int) error {
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Now()) })()
	conn := raw
	if p.TLS != nil {
		config := p.TLS.Clone()
		config.DynamicRecordSizingDisabled = true // the first records would fit into small packets
		config.ClientSessionCache = nil           // the cache is for transfers
		secure := tls.Client(raw, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			return err
		}
		id, err := certs.Of(secure.ConnectionState().PeerCertificates[0])
		if err != nil {
			return err
		}
		if id.Qualify(id.Name) != name {
			return otherNodeError{id}
		}
		conn = secure
	}
	for range rounds {
		if isLast, err := exchangeBurst(conn); err != nil || isLast {
			return err
		}
	}
	return nil
}

// exchangeBurst is one round. isLast means that the node takes no further request, as when it has too many connections.
func exchangeBurst(conn net.Conn) (isLast bool, err error) {
	// After a failed write, the read fails too, or finds the reason: a node that refuses a certificate says so, and closes.
	_, _ = io.WriteString(conn, request())
	answer, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxAnswer)), nil)
	if err != nil {
		return false, err
	}
	defer answer.Body.Close()
	_, err = io.Copy(io.Discard, answer.Body)
	return answer.Close, err
}

// request returns a long request that gets a long answer from the nodes of all releases, also from those without
// pieces. Their http.ServeMux redirects a path that is not clean, and repeats the query with "&amp;" for each "&". That
// makes one write of over 16 KiB. A shorter one would leave as several small TLS records, and fill no jumbo frame.
func request() string {
	return fmt.Sprintf("GET /./probe?%s HTTP/1.1\r\nHost: shoal\r\nContent-Length: %d\r\n\r\n%s",
		strings.Repeat("&", echoed), burst, strings.Repeat(" ", burst))
}

// otherNodeError means that another process than the expected node has answered.
type otherNodeError struct{ id certs.Identity }

func (e otherNodeError) Error() string { return e.id.String() + " answers" }

// causeOf returns the cause for the result of an exchange with a node.
func causeOf(err error, name string) Cause {
	if err == nil {
		return Cause{}
	}
	if other, ok := errors.AsType[otherNodeError](err); ok {
		return Cause{Kind: OtherNode, Detail: other.Error() + " at the address of " + ShortName(name)}
	}
	if errors.Is(err, certs.ErrExpired) {
		return Cause{Kind: CertificateDates, Detail: err.Error()}
	}
	if text := ExplainDates(err, ShortName(name), time.Now()); text != "" {
		return Cause{Kind: CertificateDates, Detail: text}
	}
	return Cause{Kind: NoData}
}

// ShortName returns the name of a node without its cluster.
func ShortName(name string) string { return name[strings.LastIndex(name, "/")+1:] }
