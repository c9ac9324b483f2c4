package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoal-project/shoal/bench/internal/idle"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
)

// counters are values that only grow. What happened during a run is the difference between two of them.
type counters struct {
	registry  int64 // bytes that the registry sent
	mirror    int64 // bytes of blobs that the mirror sent
	mirrorCPU float64
	nodesCPU  float64 // of all nodes together, until they were idle
	rescues   int64   // leases of pieces that the zone already had
	thinLink  int64   // bytes from the first zone to the second one
	nodes     map[string]nodeCounters
}

// nodeCounters are those of one node.
type nodeCounters struct {
	fromMirror, fromPeers, wasted int64
	link                          int64 // bytes that its link carried to it, with all headers
}

// measureBound returns the seconds that one node needs to read the models from the registry by plain HTTP.
func (r *region) measureBound(ctx context.Context, n *node) (float64, error) {
	dir := r.Path("bound")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	args := []string{r.suite.self, "download"}
	for _, m := range r.suite.modelNames() {
		args = append(args, r.reference(m))
	}
	var d download
	err := n.Place.Output(ctx, &d, append(args, dir)...)
	return d.Seconds, err
}

// After its start, the tracker grants no leases for a few seconds, because nodes may still have leases of an earlier tracker.
// graceTime is longer than this pause. In production, the tracker has usually been running for long.
const graceTime = 7 * time.Second

// warmUp brings a small model to all nodes, and waits until the tracker grants leases.
func (r *region) warmUp(ctx context.Context) error {
	over := time.Now().Add(graceTime)
	if err := r.setDesired(ctx, []string{warmUpModel}, nil); err != nil {
		return err
	}
	if err := r.awaitModels(ctx, []string{warmUpModel}, r.Nodes...); err != nil {
		return err
	}
	return retry.Sleep(ctx, time.Until(over))
}

// startCounting sets the values from which measure counts.
func (r *region) startCounting(ctx context.Context) (err error) {
	r.before, err = r.readCounters(ctx)
	return err
}

func (r *region) readCounters(ctx context.Context) (c counters, err error) {
	if c.nodesCPU, err = idle.CPU(ctx, r.Nodes); err != nil {
		return c, err
	}
	c.nodes = map[string]nodeCounters{}
	for _, n := range r.Nodes {
		if c.nodes[n.Name], err = r.readNodeCounters(ctx, n); err != nil {
			return c, err
		}
	}
	sent, err := r.registry.Get(ctx, "/sent")
	if err != nil {
		return c, err
	}
	if c.registry, err = strconv.ParseInt(strings.TrimSpace(string(sent)), 10, 64); err != nil {
		return c, err
	}
	if c.mirror, err = r.Mirror.Metric(ctx, "shoal_mirror_sent_bytes_total"); err != nil {
		return c, err
	}
	if c.mirrorCPU, err = r.Mirror.CPU(); err != nil {
		return c, err
	}
	// The series appears with the first rescue.
	c.rescues, err = r.Tracker.Metric(ctx, `shoal_tracker_leases_total{kind="rescue"}`)
	if err != nil && !errors.Is(err, probe.ErrNoMetric) {
		return c, err
	}
	if r.bed.ZoneLink == "" {
		return c, nil
	}
	c.thinLink, err = testbed.Counter(r.bed.ZoneLink, "tx_bytes")
	return c, err
}

func (r *region) readNodeCounters(ctx context.Context, n *node) (c nodeCounters, err error) {
	for _, metric := range []struct {
		into *int64
		name string
	}{
		{&c.fromMirror, `shoal_peer_received_bytes_total{from="registry"}`},
		{&c.fromPeers, `shoal_peer_received_bytes_total{from="peers"}`},
		{&c.wasted, "shoal_peer_wasted_bytes_total"},
	} {
		if *metric.into, err = n.Metric(ctx, metric.name); err != nil {
			return c, err
		}
	}
	c.link, err = testbed.Counter(r.hosts[n.Name].Port, "tx_bytes")
	return c, err
}

// cpuTimes returns for how long the CPUs of the machine have worked since it started, and how long it has been running, in ticks of
// all CPUs together (proc_stat(5)). Time that the hypervisor took away counts as work.
func cpuTimes() (used, all float64, err error) {
	raw, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, err
	}
	line, _, _ := strings.Cut(string(raw), "\n")
	words := strings.Fields(line)
	if len(words) < 9 || words[0] != "cpu" {
		return 0, 0, fmt.Errorf("/proc/stat begins with %q", line)
	}
	for i, word := range words[1:9] { // the first two include the times of guests, which follow
		ticks, err := strconv.ParseFloat(word, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("/proc/stat: %w", err)
		}
		all += ticks
		if i != 3 && i != 4 { // idle, iowait
			used += ticks
		}
	}
	return used, all, nil
}

// maxLinkOverhead is the largest share by which the links may have carried more than the bytes that the nodes counted. 0.07 leaves
// room for the headers of TCP and TLS. Beyond that, one of the two counts is wrong.
const maxLinkOverhead = 0.07

// measure fills in what happened since startCounting. Times are those of the given nodes, and bytes those of all nodes.
func (r *region) measure(ctx context.Context, res *result, nodes []*node) error {
	if err := r.measureTimes(res, nodes); err != nil {
		return err
	}
	now, err := r.readCounters(ctx)
	if err != nil {
		return err
	}
	total := float64(r.suite.modelBytes())
	gib := total / (1 << 30)
	var received, wasted, links int64
	for _, n := range r.Nodes {
		was, is := r.before.nodes[n.Name], now.nodes[n.Name]
		fromMirror := is.fromMirror - was.fromMirror
		res.MirrorBytesByNode = append(res.MirrorBytesByNode, fromMirror)
		received += fromMirror + is.fromPeers - was.fromPeers
		wasted += is.wasted - was.wasted
		links += is.link - was.link
	}
	res.DuplicateRatio = float64(wasted) / float64(max(received, 1))
	res.CPUNode = (now.nodesCPU - r.before.nodesCPU) / gib / float64(len(r.Nodes))
	res.LinkOverhead = float64(links)/float64(max(received, 1)) - 1
	res.RegistryCopies = float64(now.registry-r.before.registry) / total
	res.MirrorCopies = float64(now.mirror-r.before.mirror) / total
	res.Rescues = now.rescues - r.before.rescues
	res.CPUMirror = (now.mirrorCPU - r.before.mirrorCPU) / gib
	res.ThinCopies = float64(now.thinLink-r.before.thinLink) / total
	mirrorMemory, err := probe.AnonymousMemory(r.Mirror.Pid())
	if err != nil {
		return err
	}
	res.RSSAnonMiB = float64(r.peak) / (1 << 20)
	res.RSSMirrorMiB = float64(mirrorMemory) / (1 << 20)
	if res.LinkOverhead > maxLinkOverhead || res.LinkOverhead < 0 {
		return fmt.Errorf("the links of the nodes carried %.1f %% more than the %d bytes that the nodes counted: one of the two counts is wrong",
			100*res.LinkOverhead, received)
	}
	return nil
}

// measureTimes fills in how long the nodes took.
func (r *region) measureTimes(res *result, nodes []*node) error {
	var times []float64
	for _, n := range nodes {
		t, ok := n.ReadyAfter(r.suite.modelNames())
		if !ok {
			return fmt.Errorf("%s has not finished", n.Name)
		}
		times = append(times, t)
	}
	slices.Sort(times)
	rate, err := bytesPerSecond(r.suite.flags.rate)
	if err != nil {
		return err
	}
	res.Size, res.SizeOverRate = r.suite.modelBytes(), float64(r.suite.modelBytes())/rate
	res.FirstS, res.MedianS, res.LastS = times[0], times[len(times)/2], times[len(times)-1]
	res.Ratio = res.LastS / res.BoundS
	return nil
}
