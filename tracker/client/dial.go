package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// connectTime limits how long a dial to a lost node delays those to its successor.
const connectTime = 2 * time.Second

// tlsDialer opens one connection at a time. After a restart of the tracker, each of thousands of
// nodes wants several, and all should get their first one soon.
type tlsDialer struct {
	cfg  Config
	host string
	turn chan struct{} // capacity 1
}

func (d tlsDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	select {
	case d.turn <- struct{}{}:
	case <-time.After(d.cfg.Timeout):
		return nil, fmt.Errorf("wait for another connection: %w", context.DeadlineExceeded)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	endTurn := sync.OnceFunc(func() { <-d.turn })
	defer endTurn()
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeout)
	defer cancel()
	slow := time.AfterFunc(connectTime, endTurn)
	raw, err := new(net.Dialer).DialContext(ctx, network, address)
	slow.Stop()
	if err != nil {
		return nil, err
	}
	config := d.cfg.TLS.Clone()
	config.ServerName = cmp.Or(config.ServerName, d.host)
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return shortRecords{conn}, nil
}

// shortRecords writes TLS records of at most 2 KiB. After a single one of 16 KiB, the tracker would
// keep a buffer of 40 KiB for as long as the connection lasts.
type shortRecords struct{ net.Conn }

func (c shortRecords) Write(p []byte) (written int, err error) {
	for record := range slices.Chunk(p, 2<<10) {
		n, err := c.Conn.Write(record)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
