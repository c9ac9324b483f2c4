package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/tracker/wire"
)

// reportEvery is how often the mirror reports to the tracker, which forgets reports after two minutes.
const reportEvery = 30 * time.Second

// flowsEvery is how often it reports while it has flows. shoal explain compares them with the nodes' rates of the
// last seconds.
const flowsEvery = 5 * time.Second

// The states of a model in a report. Nodes report the same states.
const stateReady, stateFailed = "Ready", "Failed"

// reports has the latest report for the tracker: which desired images the mirror can read, and its own problems.
type reports struct {
	mu       sync.Mutex
	models   []wire.ModelProgress
	problems []wire.Problem
	lookups  map[string]string
	known    bool
	changed  chan struct{} // capacity 1; see changes
}

// changes returns the channel that gets a value when there is a new report.
func (r *reports) changes() chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed == nil {
		r.changed = make(chan struct{}, 1)
	}
	return r.changed
}

// replace makes a new report. images[i] is the image of set.Models[i].
func (r *reports) replace(set wire.DesiredReply, images []imageBlobs) {
	models := make([]wire.ModelProgress, 0, len(images))
	lookups := map[string]string{}
	for i, desired := range set.Models {
		if found := images[i].found; found != "" {
			lookups[desired.Lookup] = found.String()
		}
		p := wire.ModelProgress{Name: desired.Name, Cluster: desired.Cluster, Reference: desired.Reference, State: stateReady, InMemoryBytes: -1}
		switch {
		case images[i].err != nil:
			p.State, p.Error = stateFailed, adviceFor(images[i].err)
		case images[i].blobs == nil:
			p.State = stateFailed
			p.Error = fmt.Sprintf("the region's mirror does not serve the registry of %s: add the registry to mirror.upstreams", desired.Reference)
		}
		models = append(models, p)
	}
	r.mu.Lock()
	r.models, r.lookups, r.known = models, lookups, true
	r.mu.Unlock()
	r.notify()
}

// setProblems replaces the mirror's problems, and reports whether they have changed.
func (r *reports) setProblems(problems []wire.Problem) (changed bool) {
	r.mu.Lock()
	changed = !slices.Equal(r.problems, problems)
	r.problems = problems
	r.mu.Unlock()
	if changed {
		r.notify()
	}
	return changed
}

func (r *reports) notify() { concurrent.Wake(r.changes()) }

// adviceFor tells the users of a cluster why an image cannot be read, and what to do.
func adviceFor(err error) string {
	if e, ok := errors.AsType[*UpstreamError](err); ok {
		if e.Status == http.StatusNotFound {
			return fmt.Sprintf("registry %s has no such image in %s, or shows it only after a login: check its name, or set pullSecret for this registry", e.Upstream, e.Repository)
		}
		return e.Error()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "its registry does not answer in time; check its address, and that the region's mirror can reach it"
	}
	return err.Error()
}

// reportLoop tells the tracker which desired images the mirror can read, until ctx ends. This way, users learn about
// wrong credentials before a Pod needs the image.
func (m *Mirror) reportLoop(ctx context.Context) {
	name := wire.MirrorName
	if m.cfg.Name != "" {
		name += "/" + m.cfg.Name
	}
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	flowsTick := time.NewTicker(flowsEvery)
	defer flowsTick.Stop()
	changes := m.reports.changes()
	hadFlows := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-changes:
		case <-tick.C:
		case <-flowsTick.C:
			if !hadFlows && len(m.blobs.Flows()) == 0 {
				continue
			}
		}
		m.reports.mu.Lock()
		report := wire.Progress{Node: name, Version: m.cfg.Version, Models: m.reports.models, Problems: m.reports.problems}
		report.Lookups = m.reports.lookups
		known := m.reports.known
		m.reports.mu.Unlock()
		if !known {
			continue
		}
		report.Flows = m.blobs.Flows()
		hadFlows = len(report.Flows) > 0
		tick.Reset(reportEvery)
		if err := m.cfg.Tracker.Report(ctx, report); err != nil && ctx.Err() == nil {
			m.log.WarnContext(ctx, "cannot send a report to the tracker", slog.Any("error", err))
			tick.Reset(trackerPause) // after two more intervals, the mirror would count as missing
		}
	}
}
