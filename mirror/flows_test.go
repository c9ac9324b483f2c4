package mirror

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// lastReport is a tracker that keeps the mirror's last report.
type lastReport struct {
	fakeTracker
	report atomic.Pointer[wire.Progress]
}

// Report implements Tracker.
func (l *lastReport) Report(_ context.Context, p wire.Progress) error {
	l.report.Store(&p)
	return nil
}

// TestReportsSlowUpstream: the tracker learns that the mirror waits for a registry, and when that has ended.
func TestReportsSlowUpstream(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	tracker := &lastReport{fakeTracker: make(fakeTracker, 1)}
	tracker.report.Store(&wire.Progress{})
	tracker.fakeTracker <- func() (wire.DesiredReply, error) { return wire.DesiredReply{}, nil }
	r := newRig(t, func(c *Config) { c.Tracker, c.Stall = tracker, wait.Patience })
	d, _ := r.push(2 * mib)
	held, release := context.WithCancel(t.Context())
	defer release()
	r.setFault(func(*http.Request) registryserver.Fault { return registryserver.Fault{At: mib / 8, Wait: held.Done()} })
	blob, err := r.mirror.Blob(wait.Context(t), Repository{Upstream: "reg.example.com", Name: repoName}, d)
	if err != nil {
		t.Fatal(err)
	}
	defer blob.Close()
	wait.For(t, "a report that names upstream", func() bool {
		flows := tracker.report.Load().Flows
		return len(flows) == 1 && flows[0].Name == "reg.example.com/"+repoName &&
			flows[0].Limit == wire.LimitUpstream && flows[0].BytesPerSecond > 0
	})
	release()
	wait.For(t, "a report without flows", func() bool { return len(tracker.report.Load().Flows) == 0 })
}
