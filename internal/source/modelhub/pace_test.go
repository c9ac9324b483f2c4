package modelhub

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// troubledHub serves a model with the file f. The first answers for paths that contain `part` have a fault.
type troubledHub struct {
	part                 string
	fault                faults.Fault
	times                int64
	hasStorage, noRanges bool
}

func (h troubledHub) handler(content []byte, sent *atomic.Int64) http.HandlerFunc {
	var asked atomic.Int64
	return func(w http.ResponseWriter, r *http.Request) {
		at := r.URL.Path
		counted := &faults.Writer{ResponseWriter: w, Request: r, Counter: sent}
		if strings.Contains(at, h.part) && asked.Add(1) <= h.times {
			counted.Fault = h.fault
		}
		if w = counted; h.noRanges {
			r.Header.Del("Range")
		}
		switch {
		case strings.Contains(at, "/revision/"):
			fmt.Fprintf(w, `{"sha": "%040d"}`, 1)
		case strings.Contains(at, "/tree/"):
			fmt.Fprintf(w, `[{"type": "file", "path": "f", "size": %d}%500s]`, len(content), "")
		case h.hasStorage && at != "/storage":
			http.Redirect(w, r, "/storage", http.StatusFound)
		default:
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
		}
	}
}

func TestSlowAndBrokenConnections(t *testing.T) {
	content := noise(1, 3<<20)
	trickle, slow, cut := faults.Fault{At: 1 << 18, Rate: 1}, faults.Fault{Rate: 20 << 10}, faults.Fault{At: 1 << 19, Cut: true}
	for what, tc := range map[string]struct {
		hub     troubledHub
		tries   int
		seconds float64 // at most
	}{
		"the hub trickles":           {troubledHub{part: "/resolve/", fault: trickle, times: 2}, 1, 31},
		"the storage trickles":       {troubledHub{part: "/storage", fault: trickle, times: 3, hasStorage: true}, 1, 11},
		"the list trickles":          {troubledHub{part: "/tree/", fault: faults.Fault{Rate: 1}, times: 1}, 1, 11},
		"a slow link":                {troubledHub{part: "/resolve/", fault: slow, times: 99}, 1, 155},
		"a slow link without ranges": {troubledHub{part: "/resolve/", fault: slow, times: 99, noRanges: true}, 1, 165},
		"no ranges, a cut":           {troubledHub{part: "/resolve/", fault: cut, times: 2, noRanges: true}, 3, 0},
		"no ranges in the storage":   {troubledHub{part: "/storage", fault: cut, times: 4, noRanges: true, hasStorage: true}, 3, 0},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				options := remote.Options{Retry: retry.Policy{Tries: tc.tries}, RangeBytes: 1 << 20}
				s, err := HuggingFace(Config{Model: "a/b", Endpoint: "http://hub.invalid", Options: options})
				if err != nil {
					t.Fatal(err)
				}
				var sent atomic.Int64
				s.client.Transport = faults.Serve(t, tc.hub.handler(content, &sent)).Transport()
				began := time.Now()
				got, err := listAndRead(t, s, "f")
				if err != nil || !bytes.Equal(got, content) || time.Since(began).Seconds() > tc.seconds {
					t.Errorf("%d bytes after %v: %v", len(got), time.Since(began), err)
				}
				limit := int64(len(content)) * 3 / 2
				if tc.hub.noRanges { // what came before each cut comes again
					limit = max(limit, int64(len(content))+tc.hub.times*tc.hub.fault.At+64<<10)
				}
				if sent.Load() > limit {
					t.Errorf("%d bytes were sent for %d", sent.Load(), len(content))
				}
			})
		})
	}
}
