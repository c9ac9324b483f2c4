package modelhub

import (
	"bytes"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// TestPauseAfterOneError measures in virtual time what one refused request costs.
func TestPauseAfterOneError(t *testing.T) {
	const room, usedUp = `"api";r=480;t=240`, `"api";r=0;t=55`
	for what, tc := range map[string]struct {
		status            int
		limit, retryAfter string
		seconds           int
	}{
		"503 with requests left":        {503, room, "", 0},
		"503 for the last request":      {503, usedUp, "", 0},
		"503 that asks for a pause":     {503, room, "30", 30},
		"429 with requests left":        {429, room, "", 0},
		"429 that asks for a pause":     {429, room, "7", 7},
		"429 without requests left":     {429, usedUp, "", 55},
		"a pause within the window":     {429, usedUp, "1", 55},
		"several limits":                {429, room + `, "a"; t=20; r=0, "b";r=0;t=9`, "", 20},
		"a limit without its requests":  {429, `"api";t=55`, "", 0},
		"a limit without its time":      {429, `"api";r=0`, "7", 7},
		"a time longer than the window": {429, `"api";r=0;t=99999999999999999999`, "", 300},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				header := http.Header{"Ratelimit": {tc.limit}, "Retry-After": {tc.retryAfter}}
				waited, log, err := listAfterErrors(t, 1, tc.status, header)
				if err != nil || int(waited/time.Second) != tc.seconds {
					t.Errorf("waited %v, %v; want %d s", waited, err, tc.seconds)
				}
				if strings.Contains(log, "waiting") != (tc.seconds >= 10) {
					t.Errorf("after %v, the log has %q", waited, log)
				}
			})
		})
	}
}

// TestBusyIsNoRateLimit: neither the next window nor a token would help.
func TestBusyIsNoRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		header := http.Header{"Ratelimit": {`"api";r=480;t=240`}}
		waited, _, err := listAfterErrors(t, forever, http.StatusTooManyRequests, header)
		explained(t, err, "hub.invalid fails or is overloaded", "status 429")
		if longest := 64 * time.Second; waited > longest { // the sum of retry.Default's pauses
			t.Errorf("waited %v", waited)
		}
	})
}

// listAfterErrors lists a model on a hub that refuses its first requests.
func listAfterErrors(t *testing.T, times int64, status int, header http.Header) (
	waited time.Duration, log string, err error,
) {
	t.Helper()
	var lines bytes.Buffer
	options := remote.Options{Log: slog.New(slog.NewTextHandler(&lines, nil))}
	s, err := HuggingFace(Config{Model: "a/new", Endpoint: "hub.invalid", Options: options})
	if err != nil {
		t.Fatal(err)
	}
	s.client.Transport = inMemory(func(w http.ResponseWriter, r *http.Request) {
		if times--; times < 0 {
			serveRenamed(w, r)
			return
		}
		maps.Copy(w.Header(), header)
		w.WriteHeader(status)
	})
	start := time.Now()
	_, err = s.List(t.Context())
	return time.Since(start), lines.String(), err
}

func FuzzParseQuota(f *testing.F) {
	f.Add(`"api";r=480;t=240, "resolvers";r=0;t=55`)
	f.Fuzz(func(t *testing.T, header string) {
		q := parseQuota([]string{header})
		_, waits := retry.After(q.resetAfter, time.Now())
		if waits != (q.resetAfter != "") {
			t.Errorf("%q gives the time %q", header, q.resetAfter)
		}
		if waits && q.hasRoom {
			t.Errorf("%q waits although requests are left", header)
		}
	})
}
