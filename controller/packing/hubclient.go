package packing

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
)

// reportIntervals are the pauses between two reports. They grow while the hub does not answer. A report contains the
// whole state. If the Pod dies, the next Pod reads again what was packed since the last report, but does not send it
// again.
var reportIntervals = retry.Policy{Base: 5 * time.Second, Max: 30 * time.Second}

const (
	// hubTimeout is how long a Pod waits for a hub that does not answer, both at the start and when it has a result. An
	// upgrade or the loss of a node interrupts the hub for a few minutes.
	hubTimeout = 15 * time.Minute
	// finalReportTime is how long a Pod tries to report after it was asked to terminate. The kubelet kills it after 30
	// seconds.
	finalReportTime = 20 * time.Second
)

// errSuperseded means that another Job has taken over the packing.
var errSuperseded = errors.New("another attempt has replaced this packing, or the packing is no longer wanted")

// hubClient is the connection of a packing Pod to the report server of the hub.
type hubClient struct {
	client      *http.Client
	task        jobTask
	tokenFile   string
	stateDir    string
	log         *slog.Logger
	meter       flowmeter.Meter // of the packing
	sourcePause remote.LastPause

	mu     sync.Mutex
	report jobReport
	// hurry ends the pause before the next report. It may be nil.
	hurry context.CancelFunc
}

func newHubClient(task jobTask, cfg PodConfig) *hubClient {
	trusted := func() ([]byte, error) { return []byte(task.Authority), nil }
	// The hub is in the same cluster: no proxy, and no other authorities.
	transport := &http.Transport{TLSClientConfig: certs.AnonymousClient(trusted, certs.Controller), IdleConnTimeout: time.Minute}
	return &hubClient{client: &http.Client{Transport: transport, Timeout: requestTimeout}, task: task, tokenFile: cfg.Token, stateDir: cfg.State, log: cfg.Log}
}

// restoreState writes the state that the hub has stored into the state folder.
func (c *hubClient) restoreState(ctx context.Context) error {
	var stored reportAndState
	err := c.retryUntilAnswered(ctx, func(ctx context.Context) error {
		raw, err := c.request(ctx, http.MethodGet, nil)
		if err != nil {
			return err
		}
		return json.Unmarshal(raw, &stored)
	})
	if err != nil {
		return err
	}
	return writeState(c.stateDir, stored.State)
}

// setProgress sets the progress for the next report.
func (c *hubClient) setProgress(p Progress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.DoneBytes, c.report.ReusedBytes, c.report.TotalBytes = p.Done, p.Reused, p.Total
	if c.report.Table != p.Table.String() && c.hurry != nil { // nodes wait for it
		c.hurry()
	}
	c.report.Warnings, c.report.Layers, c.report.Table = p.Warnings, p.Layers, p.Table.String()
	if p.Revision != "" {
		c.report.Revision = p.Revision
	}
}

// countRead is Packer.CountRead.
func (c *hubClient) countRead(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.ReadBytes += int64(n)
}

// setResult sets the result for the last report. If the Pod was asked to terminate, the packing has not failed: another Pod
// continues it.
func (c *hubClient) setResult(result Result, err error, terminated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.report.Digest, c.report.Revision, c.report.ImageBytes = result.Digest.String(), result.Revision, result.Bytes
		c.report.Rules, c.report.LeftOut, c.report.Verified = result.Rules, result.LeftOut, result.Verified
	case !terminated:
		c.report.Error = reportError(err)
	}
}

// sendReports sends reports until ctx ends. It calls stop if another attempt has replaced this one.
func (c *hubClient) sendReports(ctx context.Context, stop context.CancelCauseFunc) {
	for failures := 0; c.pause(ctx, reportIntervals.Pause(failures)); {
		err := c.sendReport(ctx)
		if errors.Is(err, errSuperseded) {
			stop(err)
		}
		if err == nil {
			failures = 0
			continue
		}
		failures++
		if ctx.Err() == nil {
			c.log.Warn("cannot report the progress to the hub: the packing continues", "error", err)
		}
	}
}

// pause waits for d, or until there is a new file table. It reports whether ctx is still valid.
func (c *hubClient) pause(ctx context.Context, d time.Duration) bool {
	waiting, hurry := context.WithTimeout(ctx, d)
	defer hurry()
	c.mu.Lock()
	c.hurry = hurry
	c.mu.Unlock()
	<-waiting.Done()
	return ctx.Err() == nil
}

// sendReport sends the report and the state.
func (c *hubClient) sendReport(ctx context.Context) error {
	state, err := readState(c.stateDir, maxStateBytes)
	if err != nil {
		return err
	}
	c.mu.Lock()
	body := reportAndState{jobReport: c.report, State: state}
	c.mu.Unlock()
	body.Flow, body.Pause = c.meter.Flow(), conditions.Shorten(c.sourcePause.Describe(time.Now()))
	raw, err := json.Marshal(body)
	if err != nil {
		return err
	}
	_, err = c.request(ctx, http.MethodPut, raw)
	return err
}

// request sends a request to the hub and returns the body of the answer. The error is errSuperseded if another attempt has
// replaced this one.
func (c *hubClient) request(ctx context.Context, method string, body []byte) ([]byte, error) {
	token, err := os.ReadFile(c.tokenFile) // each time, because the kubelet renews it
	if err != nil {
		return nil, fmt.Errorf("read the Pod's token: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.task.URL+"?attempt="+url.QueryEscape(c.task.Attempt), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := c.client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("the hub does not answer: %w", err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxReportBytes))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the hub's answer: %w", err)
	case resp.StatusCode == http.StatusGone:
		return nil, errSuperseded
	case resp.StatusCode >= 300:
		return nil, fmt.Errorf("the hub answers %s: %.1000s", resp.Status, bytes.TrimSpace(answer))
	}
	return answer, nil
}

// retryUntilAnswered repeats call until it succeeds, for at most hubTimeout.
func (c *hubClient) retryUntilAnswered(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, hubTimeout)
	defer cancel()
	var err error
	for range (retry.Policy{Tries: retry.Forever, Base: time.Second, Max: 15 * time.Second}).Attempts(ctx) {
		if err = call(ctx); err == nil || errors.Is(err, errSuperseded) || ctx.Err() != nil {
			break
		}
		c.log.Warn("waiting for the hub", "error", err)
	}
	return err
}
