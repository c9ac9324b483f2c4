package test

import (
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestMetricsPort: --metrics serves nothing else, and a daemon works while another program has that port.
func TestMetricsPort(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	start := func(address string) *program.Program {
		p, err := place(t).Start(t.Context(), "tracker",
			binary, "tracker", "--plaintext", "--pprof", "--listen=127.0.0.1:0", "--metrics="+address)
		must(t, err)
		t.Cleanup(p.Kill)
		return p
	}
	expect := func(url string, want int) {
		t.Helper()
		if got := statusOf(t, "http://"+url); got != want {
			t.Errorf("%s: %d, want %d", url, got, want)
		}
	}
	metrics, err := start("127.0.0.1:0").AwaitAddr(t.Context(), "metrics")
	must(t, err)
	for path, want := range map[string]int{"/metrics": 200, "/healthz": 404, "/status": 404, "/debug/pprof/": 404, "/v1/progress": 404} {
		expect(metrics+path, want)
	}
	tracker := start(taken.Addr().String())
	wait.For(t, "the tracker's warning", func() bool {
		return strings.Contains(tracker.Log(), `"msg":"another program has the port`)
	})
	expect(tracker.Addr()+"/v1/nodes", 200)

	if res := finish(t, shoal(t, "tracker", "--plaintext", "--listen=127.0.0.1:0", "--metrics=7078")); res.code != 1 || !strings.Contains(res.stderr, "metrics: ") {
		t.Errorf("an address without a colon: %+v", res)
	}
}

// statusOf returns the status code of the answer to a GET request.
func statusOf(t *testing.T, url string) int {
	t.Helper()
	resp, err := (&http.Client{Timeout: wait.Patience}).Get(url)
	must(t, err)
	resp.Body.Close()
	return resp.StatusCode
}
