package page

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/browser"
	"github.com/shoal-project/shoal/tracker/wire"
)

// BenchmarkPage measures the page of 50 models on 1,000 nodes, each with a transfer. The nodes report as rarely as idle
// ones, and without TLS. So the tracker has as little other work as it can have.
func BenchmarkPage(b *testing.B) {
	const rounds, window, reportEvery = 4, 15 * time.Second, 10 * time.Second
	tab := browser.Start(b)
	r := newLargeRegion(b)
	r.reportAll(b, largeNodes)
	ctx, stop := context.WithCancel(b.Context())
	var region sync.WaitGroup
	defer region.Wait()
	defer stop()
	region.Go(func() {
		for i, began := 0, time.Now(); ctx.Err() == nil; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * reportEvery / largeNodes)))
			if err := r.Control.Report(ctx, r.progress(i%largeNodes, gib+int64(i)<<16)); err != nil && ctx.Err() == nil {
				b.Error(err)
			}
		}
	})
	region.Go(func() { // the controller
		for reply, err := r.Control.Status(ctx, 0, 0); err == nil; {
			reply, err = r.Control.Status(ctx, reply.Revision, wire.MaxWait)
		}
	})
	trackerCPU := func() float64 {
		before, err := r.Tracker.CPU()
		must(b, err)
		time.Sleep(window)
		after, err := r.Tracker.CPU()
		must(b, err)
		return after - before
	}
	var with, without float64
	var loads []float64
	for round := range rounds {
		tab.Open("about:blank")
		idle := trackerCPU()
		began := time.Now()
		tab.Open(r.url)
		browser.Eval[bool](tab, `await new Promise(done => requestAnimationFrame(() => setTimeout(done, 0, true)))`) // it is painted
		loads = append(loads, time.Since(began).Seconds())
		tab.Shows("#answers", "50 models, 1000 nodes")
		watched := trackerCPU()
		b.Logf("round %d: usable after %.2f s; the tracker needs %.2f s of CPU without the page, and %.2f s with it", round, loads[round], idle, watched)
		with, without = with+watched, without+idle
	}
	b.ReportMetric(slices.Max(loads), "page_usable_s")
	b.ReportMetric(with/without, "page_tracker_cpu")
}

// BenchmarkReply measures the tracker's CPU time for one list of these nodes. The ratio of BenchmarkPage varies by more than
// these replies cost.
func BenchmarkReply(b *testing.B) {
	const replies = 200
	r := newLargeRegion(b)
	r.reportAll(b, largeNodes)
	before, err := r.Tracker.CPU()
	must(b, err)
	for range replies {
		_, err := r.Control.Nodes(b.Context())
		must(b, err)
	}
	after, err := r.Tracker.CPU()
	must(b, err)
	b.ReportMetric(1000*(after-before)/replies, "page_reply_ms")
}
