package main

import (
	"context"
	"io"
	"net"
	"sync"
	"time"
)

// link is what a proxy does to each direction of each connection: it delays the bytes, or limits their rate. It does not
// imitate TCP's windows.
type link struct {
	roundTrip time.Duration
	rate      float64 // bytes per second
}

// proxy forwards TCP connections over a link.
type proxy struct {
	listener net.Listener
	stop     context.CancelFunc
	running  sync.WaitGroup
}

// through returns an address that leads to target over a link, until the end of the run.
func (r *region) through(ctx context.Context, l link, target string) (string, error) {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	p := &proxy{listener: listener}
	ctx, p.stop = context.WithCancel(ctx)
	r.proxies = append(r.proxies, p)
	p.running.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			p.running.Go(func() { l.forward(ctx, in, target) })
		}
	})
	return listener.Addr().String(), nil
}

func (p *proxy) close() {
	p.stop()
	p.listener.Close()
	p.running.Wait()
}

func (l link) forward(ctx context.Context, in net.Conn, target string) {
	defer in.Close()
	out, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return
	}
	defer out.Close()
	defer context.AfterFunc(ctx, func() { in.Close(); out.Close() })()
	var both sync.WaitGroup
	for _, c := range [][2]net.Conn{{in, out}, {out, in}} {
		both.Go(func() {
			if l.rate > 0 {
				copyLimited(c[0], c[1], l.rate)
			} else {
				copyDelayed(c[0], c[1], l.roundTrip/2)
			}
			_ = c[0].(*net.TCPConn).CloseWrite() // fails if it is closed
		})
	}
	both.Wait()
}

func copyLimited(to, from net.Conn, rate float64) {
	var next time.Time
	for {
		n, err := io.CopyN(to, from, 256<<10)
		if err != nil {
			return
		}
		if earliest := time.Now().Add(-20 * time.Millisecond); next.Before(earliest) {
			next = earliest // an idle connection saves up at most 20 ms
		}
		next = next.Add(time.Duration(float64(n) / rate * float64(time.Second)))
		time.Sleep(time.Until(next))
	}
}

type packet struct {
	data [128 << 10]byte
	n    int
	due  time.Time
}

// copyDelayed holds up to 64 MiB.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	line, free := make(chan *packet, 512), make(chan *packet, 514)
	go func() {
		defer close(line)
		for {
			var p *packet
			select {
			case p = <-free:
			default:
				p = new(packet)
			}
			if p.n, _ = from.Read(p.data[:]); p.n == 0 {
				return
			}
			p.due = time.Now().Add(delay)
			line <- p
		}
	}()
	for p := range line {
		time.Sleep(time.Until(p.due))
		if _, err := to.Write(p.data[:p.n]); err != nil {
			from.Close()
		}
		free <- p
	}
}
