package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// region is the tracker of a subject, and the mirror and the nodes of the current run.
type region struct {
	*suite
	*subject
	plaintext bool
	tracker   *program.Program
	desired   *client.Client
	leasesAt  time.Time // a new tracker delays leases until then

	upstream string // the registry's address as the mirror knows it
	mirror   *program.Program
	nodes    []*node
	proxies  []*proxy
}

// node is a running peer.
type node struct {
	*program.Program
	name, dir string
}

func (s *suite) newRegion(ctx context.Context, of *subject, plaintext bool) (r *region, err error) {
	r = &region{suite: s, subject: of, plaintext: plaintext}
	if r.tracker, err = r.startDaemon(ctx, "tracker", "tracker", of.shoal, "tracker", "--listen", "127.0.0.1:0"); err != nil {
		return nil, err
	}
	cfg := client.Config{URL: r.url(r.tracker.Addr())}
	if !plaintext {
		bundle, err := s.loadCerts("controller")
		if err != nil {
			return nil, err
		}
		cfg.TLS = bundle.Client(certs.Tracker)
	}
	r.desired, err = client.New(cfg)
	return r, err
}

// runPath returns a path that is removed after the run.
func (r *region) runPath(name string) string { return r.path("run", name) }

// reset ends everything but the tracker. Nodes get time to leave their swarms, so that the next run does not look for them.
func (r *region) reset(ctx context.Context) error {
	for _, n := range r.nodes {
		_ = syscall.Kill(n.Pid(), syscall.SIGTERM) // fails only if it has ended
	}
	for _, n := range r.nodes {
		select {
		case <-n.Done():
		case <-time.After(10 * time.Second):
		}
		n.Kill()
	}
	if r.mirror != nil {
		r.mirror.Kill()
	}
	for _, p := range r.proxies {
		p.close()
	}
	r.nodes, r.mirror, r.proxies = nil, nil, nil
	return errors.Join(r.desired.SetDesired(ctx, wire.Desired{}), sample.Remove(r.path("run")), sample.Remove(r.path("cache")))
}

func (r *region) url(addr string) string {
	if r.plaintext {
		return "http://" + addr
	}
	return "https://" + addr
}

// startDaemon starts a component of Shoal. what is the name under which it logs its address.
func (r *region) startDaemon(ctx context.Context, role, what string, args ...string) (*program.Program, error) {
	if r.flags.profiles != "" {
		args = append(args, "--pprof")
	}
	if r.plaintext {
		return r.place.Start(ctx, what, append(args, "--plaintext")...)
	}
	dir, err := r.issueCerts(role)
	if err != nil {
		return nil, err
	}
	return r.place.Start(ctx, what, append(args, "--certs", dir)...)
}

// issueCerts returns the folder with the certificate of a role. It issues the certificate if necessary.
func (s *suite) issueCerts(role string) (string, error) {
	dir := s.path("certs", role)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	id, err := certs.ParseIdentity(role)
	if err != nil {
		return "", err
	}
	return dir, certs.Issue(s.path("ca"), dir, id)
}

func (s *suite) loadCerts(role string) (*certs.Bundle, error) {
	dir, err := s.issueCerts(role)
	if err != nil {
		return nil, err
	}
	return certs.Load(dir)
}

// startMirror starts an empty mirror that reads the registry at this address.
func (r *region) startMirror(ctx context.Context, upstream string) (err error) {
	r.upstream = upstream
	r.mirror, err = r.startDaemon(ctx, "mirror", "mirror", r.shoal, "mirror", "--listen", "127.0.0.1:0",
		"--dir", r.runPath("mirror"), "--keep-free", "1MiB", "--upstream", upstream+"=http://"+upstream)
	return err
}

// nodeOptions says how a node differs from the usual one.
type nodeOptions struct {
	tracker string   // address
	command []string // replaces the program shoal
	// flags replace --no-yield. Nodes that share CPUs would take each other for Pods, and slow down.
	flags []string
}

// startNode starts an empty node, and returns when it has its connections and the tracker gives leases at once.
func (r *region) startNode(ctx context.Context, o nodeOptions) (*node, error) {
	tiny, err := r.pushed(ctx, tinyModel)
	if err != nil {
		return nil, err
	}
	if o.tracker == "" {
		o.tracker = r.tracker.Addr()
	}
	if o.command == nil {
		o.command = []string{r.shoal}
	}
	if o.flags == nil {
		o.flags = []string{"--no-yield"}
	}
	n := &node{name: fmt.Sprint("node-", len(r.nodes)+1)}
	n.dir = r.runPath(n.name)
	n.Program, err = r.startDaemon(ctx, "node/"+n.name, "swarm", slices.Concat(o.command, []string{
		"peer", "--name", n.name, "--listen", fmt.Sprintf("127.0.0.%d:0", len(r.nodes)+2), "--dir", n.dir, "--keep-free", "1MiB",
		"--tracker", r.url(o.tracker), "--mirror", r.url(r.mirror.Addr()), "--model", tiny.name + "=" + tiny.reference(r.upstream),
	}, o.flags)...)
	if err != nil {
		return nil, err
	}
	r.nodes = append(r.nodes, n)
	if _, err := n.awaitModel(ctx, tiny); err != nil {
		return nil, err
	}
	if r.leasesAt.IsZero() {
		r.leasesAt = time.Now().Add(5500 * time.Millisecond)
	}
	return n, retry.Sleep(ctx, time.Until(r.leasesAt))
}

// awaitModel waits until a model is available. It returns the highest anonymous memory of the node in MiB.
func (n *node) awaitModel(ctx context.Context, m *modelImage) (memory float64, err error) {
	for began := time.Now(); time.Since(began) < 5*time.Minute; {
		now, err := probe.AnonymousMemory(n.Pid())
		if err != nil {
			return 0, fmt.Errorf("%s has ended: %w\n%s", n.name, err, n.LastLines())
		}
		memory = max(memory, float64(now)/(1<<20))
		if _, ok := n.ReadyAfter([]string{m.name}); ok {
			return memory, nil
		}
		if err := retry.Sleep(ctx, 5*time.Millisecond); err != nil {
			return 0, err
		}
	}
	return 0, fmt.Errorf("%s does not get the model:\n%s", n.name, n.LastLines())
}

// delivery is what happened until a model was available. CPU times are in seconds per GiB.
type delivery struct {
	seconds            float64
	nodeCPU, mirrorCPU float64 // of the mean node, and of the mirror
	memory             float64 // anonymous MiB of the largest node
	trackerCalls       float64 // per GiB and node
	registryCopies     float64
	mirrorCopies       float64
}

// deliver puts a model into the desired set of nodes, waits until they have it, and checks their files.
func (r *region) deliver(ctx context.Context, m *modelImage, to ...*node) (d delivery, err error) {
	wanted := wire.DesiredModel{Name: m.name, Reference: m.reference(r.upstream)}
	for _, n := range r.nodes { // earlier holders keep the model
		if _, has := n.ReadyAfter([]string{m.name}); has || slices.Contains(to, n) {
			wanted.Nodes = append(wanted.Nodes, n.name)
		}
	}
	if err := r.touchMemory(m.size * int64(len(to)+1)); err != nil {
		return d, err
	}
	defer r.startProfiles(ctx, to[0])()
	before, err := r.readCounters(ctx, to)
	if err != nil {
		return d, err
	}
	began := time.Now()
	if err := r.desired.SetDesired(ctx, wire.Desired{Models: []wire.DesiredModel{wanted}}); err != nil {
		return d, err
	}
	for _, n := range to {
		memory, err := n.awaitModel(ctx, m)
		if err != nil {
			return d, err
		}
		d.memory = max(d.memory, memory)
	}
	d.seconds = time.Since(began).Seconds()
	after, err := r.readCounters(ctx, to)
	perNode := m.gib() * float64(len(to))
	d.nodeCPU, d.mirrorCPU = (after.nodeCPU-before.nodeCPU)/perNode, (after.mirrorCPU-before.mirrorCPU)/m.gib()
	d.trackerCalls = float64(after.announces-before.announces) / perNode
	d.registryCopies = float64(after.fromRegistry-before.fromRegistry) / float64(m.size)
	d.mirrorCopies = float64(after.fromMirror-before.fromMirror) / float64(m.size)
	for _, n := range to {
		err = errors.Join(err, m.checkCopy(ctx, filepath.Join(n.dir, "models", "by-name", m.name)), n.AwaitChecked(ctx))
	}
	return d, err
}

// counters only grow.
type counters struct {
	nodeCPU, mirrorCPU                  float64
	announces, fromRegistry, fromMirror int64
}

func (r *region) readCounters(ctx context.Context, nodes []*node) (c counters, err error) {
	for _, n := range nodes {
		cpu, err := n.CPU()
		if err != nil {
			return c, err
		}
		c.nodeCPU += cpu
	}
	var errs [4]error
	c.mirrorCPU, errs[0] = r.mirror.CPU()
	c.announces, errs[1] = r.tracker.Metric(ctx, "shoal_tracker_announces_total")
	c.fromRegistry, errs[2] = r.mirror.Metric(ctx, "shoal_mirror_upstream_bytes_total")
	c.fromMirror, errs[3] = r.mirror.Metric(ctx, "shoal_mirror_sent_bytes_total")
	return c, errors.Join(errs[:]...)
}

// startProfiles records CPU profiles of a node and the mirror for some seconds, if --profiles is set.
func (r *region) startProfiles(ctx context.Context, n *node) (wait func()) {
	var group sync.WaitGroup
	if r.flags.profiles == "" {
		return group.Wait
	}
	for name, p := range map[string]*program.Program{n.name: n.Program, "mirror": r.mirror} {
		group.Go(func() {
			raw, err := p.Get(ctx, "/debug/pprof/profile?seconds=4")
			if err == nil {
				err = os.WriteFile(filepath.Join(r.flags.profiles, strings.Join([]string{r.name, name, "pprof"}, ".")), raw, 0o644)
			}
			if err != nil {
				fmt.Fprintln(os.Stderr, "no profile:", err)
			}
		})
	}
	return group.Wait
}
