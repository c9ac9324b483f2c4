package test

import (
	"bufio"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"testing"
)

// TestMetricsPort: --metrics serves nothing else, and a daemon works while another program has that port.
func TestMetricsPort(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	start := func(address string) (await func(message, what string) string) {
		cmd := shoal(t, "tracker", "--plaintext", "--pprof", "--listen=127.0.0.1:0", "--metrics="+address)
		stderr, err := cmd.StderrPipe()
		if err != nil || cmd.Start() != nil {
			t.Fatal("the tracker does not start")
		}
		t.Cleanup(func() { cmd.Wait() })
		type line struct{ Msg, What, Addr string }
		var seen []line
		lines := bufio.NewScanner(stderr)
		return func(message, what string) string {
			for i := 0; ; i++ {
				if i == len(seen) {
					if seen = append(seen, line{}); !lines.Scan() || json.Unmarshal(lines.Bytes(), &seen[i]) != nil {
						t.Fatalf("the tracker has not logged %q: %+v %s", message, seen, lines.Text())
					}
				}
				if strings.HasPrefix(seen[i].Msg, message) && seen[i].What == what {
					return seen[i].Addr
				}
			}
		}
	}
	expect := func(url string, want int) {
		t.Helper()
		response, err := http.Get("http://" + url)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != want {
			t.Errorf("%s: %s, want %d", url, response.Status, want)
		}
	}
	metrics := start("127.0.0.1:0")("listening", "metrics")
	for path, want := range map[string]int{"/metrics": 200, "/healthz": 404, "/status": 404, "/debug/pprof/": 404, "/v1/progress": 404} {
		expect(metrics+path, want)
	}
	await := start(taken.Addr().String())
	await("another program has the port", "")
	expect(await("listening", "tracker")+"/v1/nodes", 200)

	if res := finish(t, shoal(t, "tracker", "--plaintext", "--listen=127.0.0.1:0", "--metrics=7078")); res.code != 1 || !strings.Contains(res.stderr, "metrics: ") {
		t.Errorf("an address without a colon: %+v", res)
	}
}
