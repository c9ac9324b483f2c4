// Package source measures a push from a bucket. Run it with make bench-source.
package source

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// link starts a proxy for a server that limits the bytes per second in each direction, and returns its address.
func link(b *testing.B, server string, perSecond int) string {
	b.Helper()
	l, err := (&net.ListenConfig{}).Listen(b.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	const part = 64 << 10
	up, down := rate.NewLimiter(rate.Limit(perSecond), part), rate.NewLimiter(rate.Limit(perSecond), part)
	var running sync.WaitGroup
	carry := func(to, from net.Conn, limit *rate.Limiter) {
		defer to.Close()
		for buf := make([]byte, part); ; {
			n, err := from.Read(buf)
			if n > 0 && (limit.WaitN(context.Background(), n) != nil || write(to, buf[:n]) != nil) || err != nil {
				return
			}
		}
	}
	running.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := new(net.Dialer).DialContext(context.Background(), "tcp", server)
			if err != nil {
				near.Close()
				continue
			}
			running.Go(func() { carry(far, near, up) })
			running.Go(func() { carry(near, far, down) })
		}
	})
	b.Cleanup(func() {
		l.Close()
		running.Wait()
	})
	return l.Addr().String()
}

func write(to io.Writer, p []byte) error {
	_, err := to.Write(p)
	return err
}

// BenchmarkSource compares shoal push from a bucket to a registry with a plain download. Each link has 1 Gbit/s.
// For numbers to publish, set the size of the model with SHOAL_BENCH_SOURCE_MIB.
func BenchmarkSource(b *testing.B) {
	mib, gigabit := 32, 125_000_000
	if s := os.Getenv("SHOAL_BENCH_SOURCE_MIB"); s != "" {
		var err error
		if mib, err = strconv.Atoi(s); err != nil {
			b.Fatal(err)
		}
	}
	store := s3test.New(s3test.Config{Keys: map[string]buckettest.Key{"ak": {Secret: "sk"}}})
	content := make([]byte, mib<<20/4)
	for i := range byte(4) {
		content = append([]byte(nil), content...)
		_, _ = rand.NewChaCha8([32]byte{i}).Read(content) // never fails
		store.Put("models", "m/"+string('0'+i)+".safetensors", s3test.Bytes(content))
	}
	bucket := httptest.NewServer(store)
	defer bucket.Close()
	files := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for range 4 {
			_, _ = w.Write(content)
		}
	}))
	defer files.Close()
	reg, err := registryserver.New(registryserver.Config{Dir: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}
	stopped := make(chan error, 1)
	go func() { stopped <- reg.Run(b.Context()) }()
	b.Cleanup(func() { <-stopped })

	began := time.Now()
	req, err := http.NewRequestWithContext(wait.Within(b, 30*time.Minute), http.MethodGet, "http://"+link(b, files.Listener.Addr().String(), gigabit), http.NoBody)
	if err != nil {
		b.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		b.Fatal(err)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	resp.Body.Close()
	http.DefaultClient.CloseIdleConnections()
	if err != nil {
		b.Fatal(err)
	}
	plain := time.Since(began)

	cmd := exec.CommandContext(wait.Within(b, 30*time.Minute), "../../bin/shoal", "push", "s3://models/m", link(b, reg.Addr().String(), gigabit)+"/models/m:v1", "--plain-http", "--state", b.TempDir())
	cmd.Env = append(cmd.Env, "HOME="+b.TempDir(), "AWS_ACCESS_KEY_ID=ak", "AWS_SECRET_ACCESS_KEY=sk", "AWS_SESSION_TOKEN=", "AWS_ENDPOINT_URL=http://"+link(b, bucket.Listener.Addr().String(), gigabit))
	var says strings.Builder
	cmd.Stdout, cmd.Stderr = &says, &says
	began = time.Now()
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	most := 0 // KiB; the usage in ProcessState includes this process
	for tick := time.NewTicker(50 * time.Millisecond); ; {
		select {
		case <-tick.C:
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid)) // the file disappears when the process ends
			_, peak, _ := strings.Cut(string(status), "VmHWM:")
			_, _ = fmt.Sscan(peak, &most)
			continue
		case err = <-ended:
		}
		tick.Stop()
		break
	}
	if err != nil {
		b.Fatalf("%v: %s", err, says.String())
	}
	pushed := time.Since(began)
	b.ReportMetric(pushed.Seconds()/plain.Seconds(), "push/download")
	b.Logf("%d MiB: a plain download takes %.2f s, shoal push %.2f s (%.2f times the rate) with %d MiB of memory",
		mib, plain.Seconds(), pushed.Seconds(), plain.Seconds()/pushed.Seconds(), most>>10)
}
