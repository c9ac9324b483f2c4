package swarm

import (
	"context"
	"net"
)

// limitedConn applies Config.Download to a BitTorrent connection. The library could do that, but it refuses all new
// connections while its limiter is exhausted. A neighbour that dialled during a pause would wait for ReconnectInterval.
type limitedConn struct {
	net.Conn
	client *Client
}

// Read implements net.Conn.
func (c limitedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), BlockSize)])
	if err != nil {
		return n, err
	}
	return n, c.client.waitForPeers(context.Background(), n)
}

type limitedListener struct {
	net.Listener
	client *Client
}

// Accept implements net.Listener.
func (l limitedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return limitedConn{conn, l.client}, nil
}

type limitedDialer struct {
	*dialer
	client *Client
}

// Dial implements the library's dialer.T.
func (d limitedDialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.dialer.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return limitedConn{conn, d.client}, nil
}
