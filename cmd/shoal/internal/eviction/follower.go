// Package eviction finds out below how much available memory the kubelet of a node evicts Pods. The peer passes that on
// to package peer/memory.
//
// The kubelet itself names all its thresholds. Since Kubernetes 1.33, asking it needs only the right nodes/configz.
// Earlier kubelets want nodes/proxy, which also allows commands in every container, and so they are not asked. Without
// the kubelet's answer, the hard threshold follows from the node's allocatable memory.
package eviction

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/peer/memory"
)

// Where the thresholds come from. These are values of a metric's label.
const (
	sourceKubelet     = "kubelet"
	sourceAllocatable = "allocatable"
	sourceNone        = "none"
)

const (
	// firstPause doubles up to maxPause. Each question costs the kubelet two requests to the API server.
	firstPause, maxPause = 2 * time.Second, 10 * time.Minute
	// quietFailures is how often the kubelet may fail before that is a problem: for about half a minute. A new right
	// needs a moment, and the kubelet may be restarting.
	quietFailures = 4
	askTimeout    = 10 * time.Second
)

// Follower keeps the thresholds of a node up to date. Call Run.
type Follower struct {
	// Kubelet returns HOST:PORT of the kubelet. HOST must be an address of this machine.
	Kubelet func() string
	// TokenFile has a token with the right nodes/configz. "" means that the kubelet is not asked.
	TokenFile string
	// Allocatable returns the node's allocatable memory in bytes, with its huge pages. 0 means that it is not known.
	Allocatable func() int64
	// Sizes is memory.Sizes.
	Sizes func() ([]int64, error)
	Log   *slog.Logger

	mu       sync.Mutex
	sizes    []int64
	answer   memory.Thresholds // the kubelet's last one
	failures int               // since then
	err      error
}

// Run asks the kubelet from time to time, until ctx ends.
func (f *Follower) Run(ctx context.Context) {
	var logged memory.Thresholds
	var loggedSource string
	pauses := retry.Policy{Base: firstPause, Max: maxPause}
	for round := 0; ctx.Err() == nil; round++ {
		f.update(ctx)
		if t, source := f.current(); t != logged || source != loggedSource {
			logged, loggedSource = t, source
			f.Log.Info("the kubelet's thresholds for available memory",
				"node", t.Node, "pods", t.Pods, "source", source, "includesSoft", t.Complete)
		}
		retry.SleepAbout(ctx, pauses.Backoff(round))
	}
}

func (f *Follower) update(ctx context.Context) {
	var answer memory.Thresholds
	sizes, err := f.Sizes()
	if err == nil && f.TokenFile != "" {
		answer, err = f.ask(ctx, sizes[len(sizes)-1])
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sizes, f.err = sizes, err; err != nil {
		f.failures++
		return
	}
	f.answer, f.failures = answer, 0
}

func (f *Follower) ask(ctx context.Context, machine int64) (none memory.Thresholds, err error) {
	token, err := userinput.ReadFile(f.TokenFile, userinput.MaxSettings)
	if err != nil {
		return none, err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+f.Kubelet()+"/configz", http.NoBody)
	if err != nil {
		return none, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	// Most kubelets sign their own certificate. The token does not leave the machine: there is no proxy and no redirect.
	unverified := &tls.Config{InsecureSkipVerify: true} // see above
	resp, err := (&http.Transport{TLSClientConfig: unverified, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return none, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return none, fmt.Errorf("%s answers %d %s", req.URL, resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, userinput.MaxSettings))
	if err != nil {
		return none, err
	}
	t, err := parseConfig(raw, machine)
	if err != nil {
		return none, fmt.Errorf("the answer of %s: %w", req.URL, err)
	}
	return t, nil
}

func (f *Follower) current() (t memory.Thresholds, source string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.answer.Complete {
		return f.answer, sourceKubelet
	}
	if t, ok := fromAllocatable(f.Allocatable(), f.sizes); ok {
		return t, sourceAllocatable
	}
	return t, sourceNone
}

// Thresholds returns the best that is known.
func (f *Follower) Thresholds() memory.Thresholds {
	t, _ := f.current()
	return t
}

// Problem returns what is not known although it should be, and what to do. It is "" if there is no such problem.
func (f *Follower) Problem() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failures <= quietFailures {
		return ""
	}
	return fmt.Sprintf("the peer cannot read the kubelet's eviction thresholds (%v). If a soft threshold for %s is above "+
		"a tenth of the node's memory, models in memory can cause evictions: add --memory-reserve to the Helm value "+
		"peer.extraArgs, with 1GiB more than the highest threshold", f.err, signal)
}

var thresholdDesc = prometheus.NewDesc("shoal_peer_eviction_threshold_bytes",
	"Available memory below which the kubelet evicts Pods, as far as the peer knows.", []string{"source"}, nil)

// Describe implements prometheus.Collector.
func (f *Follower) Describe(ch chan<- *prometheus.Desc) { ch <- thresholdDesc }

// Collect implements prometheus.Collector.
func (f *Follower) Collect(ch chan<- prometheus.Metric) {
	t, source := f.current()
	ch <- prometheus.MustNewConstMetric(thresholdDesc, prometheus.GaugeValue, float64(t.Node), source)
}
