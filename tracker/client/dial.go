package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
)

// tlsDialer makes one TLS handshake at a time. After a restart of the tracker, each of thousands of
// nodes wants several connections. If all handshakes shared its CPU, none might finish in time.
type tlsDialer struct {
	cfg  Config
	host string
	turn chan struct{} // capacity 1
}

func (d tlsDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeout)
	defer cancel()
	// Connecting needs no turn, so that a dial to a lost node delays none to its successor.
	raw, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	config := d.cfg.TLS.Clone()
	config.ServerName = cmp.Or(config.ServerName, d.host)
	conn := tls.Client(raw, config)
	select {
	case d.turn <- struct{}{}:
		err = conn.HandshakeContext(ctx)
		<-d.turn
	case <-ctx.Done():
		err = fmt.Errorf("wait for another TLS handshake: %w", ctx.Err())
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}
