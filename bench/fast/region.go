package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/bench/internal/idle"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/tracker/wire"
)

// region is the tracker of a subject, and the mirror and the nodes of the current run.
type region struct {
	*suite
	*subject
	*regiontest.Region
	leasesAt time.Time // a new tracker delays leases until then

	upstream string // the registry's address as the mirror knows it
	named    string // replaces upstream for delivered models, and is in the desired set; usually ""
	proxies  []*proxy
	disk     *disktest.Disk // nil unless the run has a slow disk
}

// node is a running peer.
type node = regiontest.Daemon

func (s *suite) newRegion(of *subject, plaintext bool) *region {
	return &region{suite: s, subject: of, Region: &regiontest.Region{
		Shoal: of.shoal, Dir: s.path("region-" + of.name), Place: s.place,
		Plaintext: plaintext, Profiling: s.flags.profiles != "",
	}}
}

// runPath returns a path that is removed after the run.
func (r *region) runPath(name string) string { return r.path("run", name) }

// reset ends everything but the tracker. Nodes get time to leave their swarms, so that the next run does not look for them.
func (r *region) reset(ctx context.Context) (err error) {
	if r.disk != nil {
		err = r.disk.CutPower() // its daemon would wait for its writes
	}
	for _, n := range r.Nodes {
		if n.Program != nil {
			_ = n.Stop(10 * time.Second) // how it ends is not measured
		}
		err = errors.Join(err, sample.Remove(r.Path(n.Name)))
	}
	if r.Mirror != nil && r.Mirror.Program != nil {
		r.Mirror.Kill()
		err = errors.Join(err, sample.Remove(r.Path(r.Mirror.Name)))
	}
	if r.disk != nil {
		err = errors.Join(err, r.disk.Close())
	}
	for _, p := range r.proxies {
		p.close()
	}
	r.Nodes, r.Mirror, r.proxies, r.disk, r.named = nil, nil, nil, nil, ""
	return errors.Join(err, r.Control.SetDesired(ctx, wire.Desired{}),
		sample.Remove(r.path("run")), sample.Remove(r.path("cache")))
}

// startMirror starts an empty mirror that reads the registry at this address.
func (r *region) startMirror(ctx context.Context, upstream string) error {
	return r.startMirrorIn(ctx, upstream, "")
}

// startMirrorIn is startMirror with another folder, which reset does not remove.
func (r *region) startMirrorIn(ctx context.Context, upstream, dir string) error {
	r.upstream = upstream
	if err := os.MkdirAll(r.path("run"), 0o755); err != nil {
		return err
	}
	mirror := r.NewMirror("mirror", "--keep-free", "1MiB", regiontest.Upstream(upstream))
	moveTo(mirror, dir)
	return mirror.Start(ctx)
}

// nodeOptions says how a node differs from the usual one.
type nodeOptions struct {
	tracker string   // address
	dir     string   // replaces its folder in memory
	command []string // replaces the program shoal
	flags   []string // replace regiontest.NoYield
}

// startNode starts an empty node, and returns when it has its connections and the tracker gives leases at once.
func (r *region) startNode(ctx context.Context, o nodeOptions) (*node, error) {
	tiny, err := r.pushed(ctx, tinyModel)
	if err != nil {
		return nil, err
	}
	if o.flags == nil {
		o.flags = []string{regiontest.NoYield}
	}
	n := r.NewNode(fmt.Sprint("node-", len(r.Nodes)+1),
		"--keep-free", "1MiB", "--model", tiny.name+"="+tiny.reference(r.upstream))
	if moveTo(n, o.dir); o.dir != "" { // only a node for Pods shows a model before its slow disk has it
		kubelet := r.runPath("kubelet-" + n.Name)
		if err := os.MkdirAll(filepath.Join(kubelet, "pods"), 0o755); err != nil {
			return nil, err
		}
		n.Args = append(n.Args, "--kubelet-dir", kubelet)
	}
	if o.tracker != "" {
		n.SetFlag("--tracker", r.URL(o.tracker))
	}
	if o.command != nil {
		n.Command = o.command
	}
	if err := n.Start(ctx, o.flags...); err != nil {
		return nil, err
	}
	if _, err := awaitModel(ctx, n, tiny); err != nil {
		return nil, err
	}
	if r.leasesAt.IsZero() {
		r.leasesAt = time.Now().Add(5500 * time.Millisecond)
	}
	return n, retry.Sleep(ctx, time.Until(r.leasesAt))
}

// deliveryTimeout limits the wait for one model.
const deliveryTimeout = 5 * time.Minute

// timeout adds the time that a slow disk may need for the model.
func (m *modelImage) timeout() time.Duration {
	return deliveryTimeout + 2*time.Duration(m.size/slowRate)*time.Second
}

// awaitModel waits until a model is available. It returns the highest anonymous memory of the node in MiB.
func awaitModel(ctx context.Context, n *node, m *modelImage) (memory float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, m.timeout())
	defer cancel()
	peak, err := regiontest.AwaitModels(ctx, 5*time.Millisecond, []string{m.name}, n)
	return float64(peak) / (1 << 20), err
}

// delivery is what happened until a model was available. CPU times are in seconds per GiB.
type delivery struct {
	seconds        float64
	nodeCPU        float64 // of the mean node, until it was idle again
	mirrorCPU      float64
	memory         float64 // anonymous MiB of the largest node
	trackerCalls   float64 // per GiB and node
	registryCopies float64
	mirrorCopies   float64
}

// deliver puts a model into the desired set of nodes, waits until they have it, and checks their files.
func (r *region) deliver(ctx context.Context, m *modelImage, to ...*node) (d delivery, err error) {
	wanted := wire.DesiredModel{Name: m.name, Reference: m.reference(cmp.Or(r.named, r.upstream))}
	for _, n := range r.Nodes { // earlier holders keep the model
		if _, has := n.ReadyAfter([]string{m.name}); has || slices.Contains(to, n) {
			wanted.Nodes = append(wanted.Nodes, n.Name)
		}
	}
	cpuBefore, err := idle.CPU(ctx, to)
	if err != nil {
		return d, err
	}
	if err := r.touchMemory(m.size * int64(len(to)+1)); err != nil {
		return d, err
	}
	defer r.startProfiles(ctx, to[0])()
	before, err := r.readCounters(ctx)
	if err != nil {
		return d, err
	}
	desired := wire.Desired{Models: []wire.DesiredModel{wanted}}
	if r.named != "" {
		desired.Registries = []string{r.named}
	}
	began := time.Now()
	if err := r.Control.SetDesired(ctx, desired); err != nil {
		return d, err
	}
	for _, n := range to {
		memory, err := awaitModel(ctx, n, m)
		if err != nil {
			return d, err
		}
		d.memory = max(d.memory, memory)
	}
	d.seconds = time.Since(began).Seconds()
	after, countersErr := r.readCounters(ctx)
	cpuAfter, err := idle.CPU(ctx, to)
	err = errors.Join(countersErr, err)
	perNode := m.gib() * float64(len(to))
	d.nodeCPU, d.mirrorCPU = (cpuAfter-cpuBefore)/perNode, (after.mirrorCPU-before.mirrorCPU)/m.gib()
	d.trackerCalls = float64(after.announces-before.announces) / perNode
	d.registryCopies = float64(after.fromRegistry-before.fromRegistry) / float64(m.size)
	d.mirrorCopies = float64(after.fromMirror-before.fromMirror) / float64(m.size)
	for _, n := range to {
		err = errors.Join(err, sample.Check(ctx, n.ModelDir(m.name), m.sums))
	}
	return d, err
}

// counters only grow.
type counters struct {
	mirrorCPU                           float64
	announces, fromRegistry, fromMirror int64
}

func (r *region) readCounters(ctx context.Context) (c counters, err error) {
	var errs [4]error
	c.mirrorCPU, errs[0] = r.Mirror.CPU()
	c.announces, errs[1] = r.Tracker.Metric(ctx, "shoal_tracker_announces_total")
	c.fromRegistry, errs[2] = r.Mirror.Metric(ctx, "shoal_mirror_upstream_bytes_total")
	c.fromMirror, errs[3] = r.Mirror.Metric(ctx, "shoal_mirror_sent_bytes_total")
	return c, errors.Join(errs[:]...)
}

// startProfiles records CPU profiles of a node and the mirror for some seconds, if --profiles is set.
func (r *region) startProfiles(ctx context.Context, n *node) (wait func()) {
	var group sync.WaitGroup
	if r.flags.profiles == "" {
		return group.Wait
	}
	for _, d := range []*regiontest.Daemon{n, r.Mirror} {
		group.Go(func() {
			if err := d.Profile(ctx, 4, filepath.Join(r.flags.profiles, r.name+"."+d.Name+".pprof")); err != nil {
				fmt.Fprintln(os.Stderr, "no profile:", err)
			}
		})
	}
	return group.Wait
}
