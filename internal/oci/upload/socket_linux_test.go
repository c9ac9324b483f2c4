package upload

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
)

// controlOfUpload returns the congestion control of an upload whose socket begins with reno, which every kernel has.
func controlOfUpload(t *testing.T, avoidBBR bool) string {
	var socket atomic.Pointer[syscall.RawConn]
	control := make(chan string, 1)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "/v2/m/blobs/uploads/1")
		w.Header().Set("Connection", "close") // so that each request has the newest socket
		if n, _ := io.Copy(io.Discard, r.Body); n > 0 {
			_ = (*socket.Load()).Control(func(fd uintptr) {
				name, _ := unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION)
				control <- name
			})
		}
	}))
	defer server.Close()
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		socket.Store(&c)
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") })
	}}
	host := server.Listener.Addr().String()
	repo, err := registry.Open(host+"/m", registry.Config{
		TLS: server.Client().Transport.(*http.Transport).TLSClientConfig, Credential: auth.StaticCredential("", auth.EmptyCredential),
		Dial: func(ctx context.Context) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", host) },
	})
	if err != nil {
		t.Fatal(err)
	}
	u := New(repo, slog.New(slog.DiscardHandler))
	if avoidBBR {
		u.AvoidBBR()
	}
	if _, err := u.Send(t.Context(), Bytes([]byte("weights"), digest.FromString("weights"))); err != nil {
		t.Fatal(err)
	}
	return <-control
}

func TestBBRWhereTheKernelAllowsIt(t *testing.T) {
	got, want := controlOfUpload(t, false), "reno"
	if offered, _ := os.ReadFile("/proc/sys/net/ipv4/tcp_allowed_congestion_control"); strings.Contains(string(offered), "bbr") || got == "bbr" {
		want = "bbr" // root may use more than that list has
	}
	if got != want {
		t.Errorf("an upload uses %s, want %s", got, want)
	}
	if got := controlOfUpload(t, true); got != "reno" {
		t.Errorf("without BBR, an upload uses %s", got)
	}
}

func TestSocketAdvice(t *testing.T) {
	const far, s = 150 * time.Millisecond, time.Second
	for name, tc := range map[string]struct {
		stats    socketStats
		lacksBBR bool
		want     string
	}{
		"the link is full":     {socketStats{far, 10 * s, s, s, 1e8, 1e3}, true, ""},
		"the own buffer":       {socketStats{far, 10 * s, 5 * s, 0, 1e8, 0}, false, ownBufferAdvice},
		"the other buffer":     {socketStats{far, 10 * s, 0, 8 * s, 1e8, 0}, false, otherBufferAdvice},
		"a busy near registry": {socketStats{time.Millisecond, 10 * s, 0, 8 * s, 1e8, 0}, false, ""},
		"too early to say":     {socketStats{far, s, s, 0, 1e8, 0}, false, ""},
		"loss without BBR":     {socketStats{far, 10 * s, 0, 0, 1e8, 5e5}, true, lossAdvice},
		"loss with BBR":        {socketStats{far, 10 * s, 0, 0, 1e8, 5e5}, false, ""},
	} {
		if got := tc.stats.advice(tc.lacksBBR); got != tc.want {
			t.Errorf("%s: %q", name, got)
		}
	}
}
