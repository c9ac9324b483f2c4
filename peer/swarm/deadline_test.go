package swarm

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestDeadlineOfDroppedConnection: a limit closes a connection between Accept and the library's first call.
func TestDeadlineOfDroppedConnection(t *testing.T) {
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := (&net.Dialer{}).DialContext(wait.Context(t), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	started := &startedConn{Conn: conn}
	if err := errors.Join(conn.Close(), started.SetDeadline(time.Now().Add(time.Minute))); err != nil {
		t.Errorf("the library would panic: %v", err)
	}
	if _, err := started.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read: %v", err)
	}
}
