package swarm

import (
	"errors"
	"net"
	"time"
)

// SetDeadline implements net.Conn. It succeeds on a closed connection, whose reads and writes fail at once. The limits of
// the listener close connections that the library has just accepted, and the library panics if it cannot set their deadline
// (Client.runReceivedConn).
func (c *startedConn) SetDeadline(t time.Time) error {
	if err := c.Conn.SetDeadline(t); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}
