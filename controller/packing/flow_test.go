package packing

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// servedSize is more than an upload reads ahead.
const servedSize = 24 << 20

// servedFile is a source with one file of zeros at a URL.
type servedFile string

// serveFile starts a server that sends the first bytes of the file, and holds the rest back.
func serveFile(t *testing.T, sent int) servedFile {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Write(make([]byte, sent))
		if sent < servedSize {
			<-r.Context().Done()
		}
	}))
	t.Cleanup(server.Close)
	return servedFile(server.URL)
}

func (f servedFile) List(context.Context) ([]model.File, error) {
	return []model.File{{Path: "weights.dat", Size: servedSize}}, nil
}

func (f servedFile) Open(ctx context.Context, _ string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, string(f), nil)
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	_, err = io.CopyN(io.Discard, answer.Body, offset)
	return answer.Body, err
}

// TestJobReportsSlowestStep: the hub learns which server holds a packing back. In both cases, a request is open at
// the source and at the registry.
func TestJobReportsSlowestStep(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, c := range map[string]struct {
		sourceSends int
		heldMethod  string
		want        flowmeter.Step
	}{
		"source":   {2 << 20, "", flowmeter.Reading},
		"registry": {servedSize, http.MethodPatch, flowmeter.Writing},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			to := startLocation(t, scratch.Dir(t), func(r *http.Request) (f registryserver.Fault) {
				if r.Method == c.heldMethod {
					f.Wait = t.Context().Done()
				}
				return f
			})
			cfg, _, lastReport := preparePod(t, serveFile(t, c.sourceSends), to.Host)
			var running sync.WaitGroup
			running.Go(func() { RunPod(t.Context(), cfg) })
			t.Cleanup(running.Wait)
			wait.For(t, "a report that names "+string(c.want), func() bool {
				flow := lastReport().progress().Flow
				return flow.Slowest == c.want && flow.BytesPerSecond > 0
			})
		})
	}
}

func TestReportWithWrongFlow(t *testing.T) {
	for _, flow := range []string{`{"slowest":"Other"}`, `{"slowest":"Reading","bytesPerSecond":-1}`} {
		if _, err := parseReport(`{"flow":` + flow + `}`); err == nil {
			t.Errorf("%s is accepted", flow)
		}
	}
}
