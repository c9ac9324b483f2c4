package client

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

// A tracker needs 8 s for a connection, and as long for each request. A node gets by with one connection.
func TestOverloadedTrackerGetsOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, answer = 8 * time.Second, `{"usual":{"epoch":"e"}}`
		serve := func(conn net.Conn) {
			for in := bufio.NewReader(conn); ; {
				r, err := http.ReadRequest(in)
				if err != nil {
					return
				}
				_, _ = io.Copy(io.Discard, r.Body)
				time.Sleep(slow)
				fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(answer), answer)
			}
		}
		c, err := New(Config{URL: "http://tracker.test"})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		var dials atomic.Int32
		c.http.Transport.(*http.Transport).DialContext = func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			time.Sleep(slow)
			near, far := net.Pipe()
			go serve(far)
			return near, nil
		}
		var both sync.WaitGroup
		var reported, announced error
		both.Go(func() { reported = c.Report(t.Context(), wire.Progress{Node: "a"}) })
		both.Go(func() { _, announced = c.AnnounceAll(t.Context(), wire.BatchAnnounce{Node: "a"}) })
		both.Wait()
		if reported != nil || announced != nil || dials.Load() != 1 {
			t.Errorf("%d connections; the report: %v; the batch: %v", dials.Load(), reported, announced)
		}
	})
}
