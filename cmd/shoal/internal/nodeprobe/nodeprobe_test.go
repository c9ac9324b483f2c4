package nodeprobe

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestCallRegistry: a probe has no client certificate, so a registry that demands one counts as reached.
func TestCallRegistry(t *testing.T) {
	valid, early := tlstest.Valid(t), tlstest.New(t, 6*time.Hour)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: valid.Pool()}}}
	for want, server := range map[string]*tls.Config{"<nil>": valid.Demanding(valid), "not valid yet": early.Server()} {
		err := callRegistry(wait.Context(t), client, "https://"+tlstest.Serve(t, server, nil))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// TestCall: a port counts as open only if the other probe answers there.
func TestCall(t *testing.T) {
	for name, serve := range map[string]func(net.Conn){
		"open":   serveCall,
		"closed": func(net.Conn) {},
		"reset":  func(conn net.Conn) { _, _ = conn.Read(make([]byte, 1)) },
		"silent": func(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) },
	} {
		t.Run(name, func(t *testing.T) {
			if name == "silent" {
				tier.Slow(t)
			}
			l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			var serving sync.WaitGroup
			defer serving.Wait()
			defer l.Close()
			serving.Go(func() {
				if conn, err := l.Accept(); err == nil {
					defer conn.Close()
					serve(conn)
				}
			})
			port := fmt.Sprint(l.Addr().(*net.TCPAddr).Port, "/TCP")
			if err := call(wait.Context(t), "127.0.0.1", port); (err == nil) != (name == "open") {
				t.Errorf("got %v", err)
			}
		})
	}
}
