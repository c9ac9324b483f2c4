package tlsbatch

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// The first write is long, and also causes the handshake.
func TestDialledConnectionBatches(t *testing.T) {
	content, got := make([]byte, 4*batchSize), make(chan []byte, 1)
	rand.Read(content)
	server := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got <- body
	}))
	defer server.Close()
	raw, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	config := server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	config.ServerName = "127.0.0.1"
	var writes atomic.Int64
	conn := NewDuplex().Client(countingConn{raw, &writes}, config)
	defer conn.Close()
	var request bytes.Buffer
	httptest.NewRequest(http.MethodPut, server.URL, bytes.NewReader(content)).Write(&request)
	if _, err := conn.Write(request.Bytes()); err != nil {
		t.Fatal(err)
	}
	if body := wait.Receive(t, "the body", got); !bytes.Equal(body, content) || writes.Load() > 12 {
		t.Errorf("%d of %d bytes in %d writes", len(body), len(content), writes.Load())
	}
}
