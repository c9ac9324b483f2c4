package registry

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// waitFor sends a request that gets no answer within timeout. It returns how long the request ran.
func waitFor(l *Liveness, host string, timeout time.Duration, ping func(context.Context) error) (time.Duration, error) {
	begun := time.Now()
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	call, err := l.start(host, false, cancel, ping)
	if err != nil {
		return time.Since(begun), err
	}
	limited, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	<-limited.Done()
	err = whyCanceled(ctx, limited.Err())
	call.end(err)
	return time.Since(begun), err
}

// TestSilentHost: after one request got no answer, others fail at once, until a new try is answered.
func TestSilentHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(Liveness)
		if _, err := waitFor(l, "a", time.Second, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a caller with a short timeout: %v", err)
		}
		first := make(chan time.Duration)
		go func() {
			took, _ := waitFor(l, "a", 15*time.Second, nil)
			first <- took
		}()
		time.Sleep(silentAfter + time.Second)
		if took, err := waitFor(l, "a", 15*time.Second, nil); took != 0 {
			t.Errorf("a request beside one that hangs took %v: %v", took, err)
		}
		if took := <-first; took != 15*time.Second {
			t.Errorf("the first request was canceled after %v, although nothing was known about the host", took)
		}
		for range 3 {
			if took, err := waitFor(l, "a", 15*time.Second, nil); took != 0 || !timedOut(err) {
				t.Errorf("a request to a silent host took %v: %v", took, err)
			}
		}
		if _, err := l.start("b", false, nil, nil); err != nil {
			t.Errorf("another host: %v", err)
		}
		time.Sleep(silentFor)
		trial, err := l.start("a", false, nil, nil)
		if err != nil {
			t.Fatalf("no request tries the host again: %v", err)
		}
		if _, err := l.start("a", false, nil, nil); err == nil {
			t.Error("two requests try the host again")
		}
		trial.noteAnswer()
		if _, err := l.start("a", false, nil, nil); err != nil {
			t.Errorf("the host answers again: %v", err)
		}
	})
}

// TestFrozenMirror: requests to a mirror may wait for minutes, but only for a few seconds if the mirror is frozen.
func TestFrozenMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var frozen atomic.Bool
		l := new(Liveness)
		ping := func(ctx context.Context) error {
			if frozen.Load() {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		}
		if took, _ := waitFor(l, "m", 4*time.Minute, ping); took != 4*time.Minute {
			t.Errorf("a request to a working mirror was canceled after %v", took)
		}
		frozen.Store(true)
		if took, err := waitFor(l, "m", 4*time.Minute, ping); took > pingAfter+pingTimeout || !timedOut(err) {
			t.Errorf("a request to a frozen mirror took %v: %v", took, err)
		}
		if took, err := waitFor(l, "m", 4*time.Minute, ping); took != 0 || err == nil {
			t.Errorf("the next request took %v: %v", took, err)
		}
		frozen.Store(false)
		time.Sleep(silentFor)
		if took, _ := waitFor(l, "m", 4*time.Minute, ping); took != 4*time.Minute {
			t.Errorf("when the mirror works again, a request was canceled after %v", took)
		}
		time.Sleep(2 * pingAfter)
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.hosts) != 0 {
			t.Errorf("%d hosts are remembered without a reason", len(l.hosts))
		}
	})
}

// TestSilentHostsAreBounded: a registry can redirect to any number of hosts, but only some are remembered.
func TestSilentHostsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(Liveness)
		for i := range 2 * maxHosts {
			call, err := l.start(fmt.Sprint(i), false, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			call.host.silentAt = time.Now()
			call.end(nil)
		}
		if len(l.hosts) > maxHosts {
			t.Errorf("%d silent hosts are remembered", len(l.hosts))
		}
	})
}

// TestManifestThatStalls: reading a manifest fails if the registry stops sending.
func TestManifestThatStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		tr := newTransport("registry.example.com", Config{Stall: 30 * time.Second})
		tr.quick.DialContext = func(context.Context, string, string) (net.Conn, error) { return near, nil }
		defer tr.CloseIdleConnections()
		go func() {
			if _, err := far.Read(make([]byte, 4096)); err == nil {
				fmt.Fprint(far, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n12345")
			}
		}()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://registry.example.com/v2/m/manifests/v1", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		if _, err := tr.RoundTrip(req); !errors.Is(err, errStalled) || time.Since(begun) != 30*time.Second {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}

// TestSlowBlob: some caches send the first byte of a blob after they have read all of it, and start again if the
// client hangs up. A connection or a registry that hangs is still detected soon.
func TestSlowBlob(t *testing.T) {
	for name, tt := range map[string]struct {
		takes   []time.Duration // time to answer the first requests for the blob; the last value is for all others
		frozen  bool
		retries int
		within  time.Duration
	}{
		"a cache that fetches the blob first": {takes: []time.Duration{200 * time.Second}, retries: 4, within: 430 * time.Second},
		"a connection that hangs":             {takes: []time.Duration{time.Hour, 0}, retries: 1, within: quickHeader},
		"a registry that hangs":               {frozen: true, within: quickHeader},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				live := new(Liveness)
				tr := newTransport("registry.example.com", Config{Stall: 30 * time.Second, Liveness: live})
				var asked atomic.Int64
				answer := func(conn net.Conn) {
					from := bufio.NewReader(conn)
					for {
						req, err := http.ReadRequest(from)
						if err != nil {
							return
						}
						if tt.frozen {
							continue
						}
						if req.URL.Path != "/v2/" {
							time.Sleep(tt.takes[min(int(asked.Add(1)), len(tt.takes))-1])
						}
						fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n1")
					}
				}
				var mu sync.Mutex
				var ends []net.Conn
				var answering sync.WaitGroup
				dial := func(context.Context, string, string) (net.Conn, error) {
					near, far := net.Pipe()
					mu.Lock()
					defer mu.Unlock()
					ends = append(ends, near, far)
					answering.Go(func() { answer(far) })
					return near, nil
				}
				tr.quick.DialContext, tr.slow.DialContext = dial, dial
				defer func() {
					tr.CloseIdleConnections()
					mu.Lock()
					for _, end := range ends {
						end.Close()
					}
					mu.Unlock()
					answering.Wait()
				}()
				begun := time.Now()
				for try := 0; ; try++ {
					req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://registry.example.com/v2/m/blobs/sha256:0", http.NoBody)
					if err != nil {
						t.Fatal(err)
					}
					resp, err := tr.RoundTrip(req)
					if err == nil {
						resp.Body.Close()
					}
					other, silent := live.start("registry.example.com", false, nil, nil)
					if other.end(nil); (silent != nil) != tt.frozen {
						t.Errorf("after %v, other requests get: %v", time.Since(begun), silent)
					}
					if err == nil || tt.frozen {
						if took := time.Since(begun); (err != nil) != tt.frozen || try != tt.retries || took > tt.within {
							t.Errorf("after %v and %d retries: %v", took, try, err)
						}
						return
					}
					if !timedOut(err) || try > tt.retries {
						t.Fatalf("after %v and %d retries: %v", time.Since(begun), try, err)
					}
				}
			})
		})
	}
}

// TestSlowUpload: some registries have upload URLs without /blobs/. Other requests succeed while the registry stores
// an upload.
func TestSlowUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live := new(Liveness)
		upload := newTransport("registry.example.com", Config{Liveness: live})
		near, far := net.Pipe()
		defer far.Close()
		upload.slow.DialContext = func(context.Context, string, string) (net.Conn, error) { return near, nil }
		ended := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer close(ended)
			req, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://registry.example.com/uploads/1", http.NoBody)
			if err != nil {
				t.Error(err)
				return
			}
			if resp, err := upload.RoundTrip(req); err == nil {
				resp.Body.Close()
			}
		}()
		go io.Copy(io.Discard, far) // until the connection ends
		time.Sleep(time.Minute)
		if _, err := live.start("registry.example.com", false, nil, nil); err != nil {
			t.Errorf("a request during an upload: %v", err)
		}
		cancel()
		<-ended
	})
}

// TestHeaderTimes: only blobs and the end of an upload may take minutes.
func TestHeaderTimes(t *testing.T) {
	registry, mirror := newTransport("registry.example.com", Config{}), newTransport("registry.example.com", Config{Namespace: "docker.io"})
	for _, tt := range []struct {
		transport    *transport
		method, path string
		want         time.Duration
	}{
		{registry, http.MethodGet, "manifests/v1", quickHeader},
		{registry, http.MethodHead, "blobs/sha256:0", quickHeader},
		{registry, http.MethodGet, "blobs/sha256:0", slowHeader},
		{registry, http.MethodPost, "blobs/uploads/", quickHeader},
		{registry, http.MethodPut, "blobs/uploads/1", slowHeader},
		{mirror, http.MethodHead, "blobs/sha256:0", mirrorHeader},
		{mirror, http.MethodGet, "blobs/sha256:0", slowHeader},
	} {
		req, err := http.NewRequestWithContext(wait.Context(t), tt.method, "http://registry.example.com/v2/m/"+tt.path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		if got := tt.transport.choose(req).ResponseHeaderTimeout; got != tt.want {
			t.Errorf("%s %s: %v, want %v", tt.method, tt.path, got, tt.want)
		}
	}
}

// TestTimeoutEndsIdleConnections: after a timeout, idle connections are closed. If the machine was lost, its address
// may lead to another one now, but only for new connections.
func TestTimeoutEndsIdleConnections(t *testing.T) {
	var opened atomic.Int32
	both := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/together":
			select {
			case both <- struct{}{}:
			case <-both:
			}
		case "/hangs":
			<-r.Context().Done()
		}
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			opened.Add(1)
		}
	}
	server.Start()
	defer server.Close()
	tr := newTransport(server.Listener.Addr().String(), Config{Stall: time.Minute})
	defer tr.CloseIdleConnections()
	get := func(path string, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+path, http.NoBody)
		if err != nil {
			return err
		}
		resp, err := tr.RoundTrip(req)
		if err == nil {
			err = resp.Body.Close()
		}
		return err
	}
	first := make(chan error, 1)
	go func() { first <- get("/together", time.Minute) }()
	if err := errors.Join(get("/together", time.Minute), wait.Receive(t, "the first answer", first)); err != nil {
		t.Fatal(err)
	}
	if err := get("/hangs", 50*time.Millisecond); !timedOut(err) {
		t.Fatalf("a request that hangs: %v", err)
	}
	if err := get("/", time.Minute); err != nil || opened.Load() != 3 {
		t.Errorf("%d connections were opened, %v; want a third one after the timeout", opened.Load(), err)
	}
}

// TestBlobTimeouts: the time for a blob's first byte doubles after each timeout, up to five minutes.
func TestBlobTimeouts(t *testing.T) {
	var timeouts blobTimeouts
	for i, seconds := range []int{15, 30, 60, 120, 240, 300, 300} {
		wait := timeouts.get("blob")
		if wait != time.Duration(seconds)*time.Second {
			t.Errorf("after %d timeouts: %v, want %d s", i, wait, seconds)
		}
		timeouts.note("blob", wait, true)
	}
}

// TestUnansweredRequestsAreRepeated: an upload succeeds although the registry never answers the first request of each
// kind.
func TestUnansweredRequestsAreRepeated(t *testing.T) {
	app := newApp(t)
	var methods sync.Map
	repo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, seen := methods.LoadOrStore(r.Method, true); seen {
			app.ServeHTTP(w, r)
			return
		}
		<-r.Context().Done()
	}), func(c *Config) { c.Retry.Tries = 100 })
	repo.transport.quick.ResponseHeaderTimeout, repo.transport.slow.ResponseHeaderTimeout = time.Second, time.Second
	location, err := repo.StartUpload(wait.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	_, empty := blobOf(0)
	if err := repo.CommitUpload(wait.Context(t), location, empty.Digest, 0); err != nil {
		t.Fatal(err)
	}
}

// TestFrozenMirrorDelaysOnce: pings find out when it is back, so that no layer waits for it again.
func TestFrozenMirrorDelaysOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pings atomic.Int32
		l := new(Liveness)
		ping := func(ctx context.Context) error {
			pings.Add(1)
			<-ctx.Done()
			return ctx.Err()
		}
		waitFor(l, "m", time.Minute, ping)
		for layer := range 20 {
			time.Sleep(30 * time.Second)
			if took, _ := waitFor(l, "m", 2*time.Second, ping); took != 0 {
				t.Errorf("layer %d has waited %v", layer, took)
			}
		}
		time.Sleep(time.Hour)
		pings.Store(0)
		time.Sleep(time.Hour)
		if pings.Load() > 0 {
			t.Error("a mirror that nobody asks still gets pings")
		}
	})
}
