package tlsbatch

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

type countingListener struct {
	net.Listener
	writes *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return countingConn{conn, l.writes}, err
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func TestAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		size, buffers int
		least, most   int64 // writes
	}{
		"short":          {100, 1, 0, 0},
		"one batch":      {batchSize, 1, 1, 1},
		"a tiny rest":    {batchSize + 1, 1, 1, 1},
		"four batches":   {4 * batchSize, 1, 4, 4},
		"no free buffer": {batchSize, 0, 16, 17},
	} {
		t.Run(name, func(t *testing.T) {
			content := make([]byte, c.size)
			rand.Read(content)
			var writes atomic.Int64
			needed, slots := make(chan int64, 1), make(chan struct{}, c.buffers)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Length", strconv.Itoa(c.size))
				writes.Store(0)
				if n, err := Writer(r.Context(), w).Write(content); n != c.size || err != nil {
					t.Errorf("wrote %d bytes: %v", n, err)
				}
				needed <- writes.Load()
			}))
			server.Listener = listener{countingListener{server.Listener, &writes}, slots}
			server.Config.ConnContext, server.TLS = ConnContext, &tls.Config{DynamicRecordSizingDisabled: true}
			server.StartTLS()
			defer server.Close()
			for range 2 { // on one connection
				req, _ := http.NewRequestWithContext(wait.Context(t), http.MethodGet, server.URL, nil)
				resp, err := server.Client().Do(req)
				if err != nil {
					t.Fatal(err)
				}
				if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, content) {
					t.Errorf("got %d bytes: %v", len(got), err)
				}
				resp.Body.Close()
				if n := wait.Receive(t, "the handler ends", needed); n < c.least || n > c.most || len(slots) > 0 {
					t.Errorf("%d writes, want %d to %d; %d buffers are in use", n, c.least, c.most, len(slots))
				}
			}
		})
	}
}

func TestFailedWriteFreesItsBuffer(t *testing.T) {
	near, far := net.Pipe()
	far.Close()
	conn := &serverConn{Conn: near, slots: make(chan struct{}, 1)}
	n, err := writer{conn, conn}.Write(make([]byte, batchSize))
	if n != 0 || !errors.Is(err, io.ErrClosedPipe) || len(conn.slots) > 0 {
		t.Errorf("wrote %d bytes: %v; %d buffers are in use", n, err, len(conn.slots))
	}
}
