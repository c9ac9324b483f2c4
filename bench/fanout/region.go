package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// region is a registry, a mirror, a tracker and nodes, each on a host of its own.
type region struct {
	suite    *suite
	bed      *testbed.Bed
	dir      string
	registry *process
	mirror   *process
	tracker  *process
	nodes    []*node
	peak     int64    // highest anonymous memory of a node so far
	before   counters // when the measured work began
}

// node is a peer on its host.
type node struct {
	*process
	name string
	dir  string
	args []string // with which it is started
}

const (
	trackerPort, mirrorPort, registryPort = "7070", "7071", "5000"
)

// newRegion starts everything except the nodes. registryRate and mirrorRate limit the links of these hosts. The tracker's link has no
// limit, because the tracker sends no bytes of models. After an error, the region is returned as far as it was started.
func (s *suite) newRegion(ctx context.Context, bed *testbed.Bed, registryRate, mirrorRate string) (*region, error) {
	dir, err := os.MkdirTemp(s.dir, "region-")
	if err != nil {
		return nil, err
	}
	r := &region{suite: s, bed: bed, dir: dir}
	if !s.flags.plaintext {
		if err := r.runShoal(ctx, "certs", "init", filepath.Join(dir, "ca")); err != nil {
			return r, err
		}
	}
	registryHost, err := bed.Host(ctx, "registry", "a", registryRate)
	if err != nil {
		return r, err
	}
	upstream := registryHost.IP + ":" + registryPort
	if r.registry, err = startProcess(ctx, registryHost, "registry", s.self, "registry", filepath.Join(s.dir, "registry"), upstream); err != nil {
		return r, err
	}
	trackerHost, err := bed.Host(ctx, "tracker", "a", "")
	if err != nil {
		return r, err
	}
	if r.tracker, err = r.startDaemon(ctx, trackerHost, "tracker", "tracker", "tracker", "--listen", trackerHost.IP+":"+trackerPort); err != nil {
		return r, err
	}
	mirrorHost, err := bed.Host(ctx, "mirror", "a", mirrorRate)
	if err != nil {
		return r, err
	}
	r.mirror, err = r.startDaemon(ctx, mirrorHost, "mirror", "mirror", "mirror", "--listen", mirrorHost.IP+":"+mirrorPort,
		"--dir", filepath.Join(dir, "mirror"), "--upstream", upstream+"=http://"+upstream)
	return r, err
}

// runShoal runs the measured program outside of the simulated hosts.
func (r *region) runShoal(ctx context.Context, args ...string) error {
	return testbed.Run(ctx, r.suite.shoal, args...)
}

// tlsFlags returns the flags with which a component of the role uses TLS, or does not. It issues the certificate if necessary.
func (r *region) tlsFlags(ctx context.Context, role string) ([]string, error) {
	if r.suite.flags.plaintext {
		return []string{"--plaintext"}, nil
	}
	dir := filepath.Join(r.dir, "certs", filepath.FromSlash(role))
	if _, err := os.Stat(dir); err == nil {
		return []string{"--certs", dir}, nil
	}
	return []string{"--certs", dir}, r.runShoal(ctx, "certs", "issue", filepath.Join(r.dir, "ca"), dir, role)
}

// startDaemon starts a component of Shoal on a host, and waits until it logs that "what" listens.
func (r *region) startDaemon(ctx context.Context, h *testbed.Host, what, role string, args ...string) (*process, error) {
	flags, err := r.tlsFlags(ctx, role)
	if err != nil {
		return nil, err
	}
	if r.suite.flags.profiles != "" {
		flags = append(flags, "--pprof")
	}
	return startProcess(ctx, h, what, append(append([]string{r.suite.shoal}, args...), flags...)...)
}

func (r *region) scheme() string {
	if r.suite.flags.plaintext {
		return "http://"
	}
	return "https://"
}

// addHost creates the host of another node. startNode starts the peer on it.
func (r *region) addHost(ctx context.Context, zone, rate string) (*node, error) {
	n := &node{name: fmt.Sprintf("node-%d", len(r.nodes)+1)}
	h, err := r.bed.Host(ctx, n.name, zone, rate)
	if err != nil {
		return nil, err
	}
	n.dir = filepath.Join(r.dir, n.name)
	n.args = []string{
		"peer", "--name", n.name, "--listen", h.IP + ":7072", "--dir", n.dir, "--zone", zone,
		"--tracker", r.scheme() + r.tracker.host.IP + ":" + trackerPort,
		"--mirror", r.scheme() + r.mirror.host.IP + ":" + mirrorPort,
		// All nodes share the CPUs of this machine. Each would take the others for Pods, and slow down.
		"--no-yield",
	}
	n.process = &process{host: h}
	r.nodes = append(r.nodes, n)
	return n, nil
}

func (r *region) startNode(ctx context.Context, n *node) error {
	p, err := r.startDaemon(ctx, n.host, "swarm", "node/"+n.name, n.args...)
	if err == nil {
		n.process = p
	}
	return err
}

// addNodes creates hosts in a zone, and then starts a node on each.
func (r *region) addNodes(ctx context.Context, count int, zone, rate string) ([]*node, error) {
	var added []*node
	for range count {
		n, err := r.addHost(ctx, zone, rate)
		if err != nil {
			return nil, err
		}
		added = append(added, n)
	}
	for _, n := range added {
		if err := r.startNode(ctx, n); err != nil {
			return nil, err
		}
	}
	return added, nil
}

// stop kills all processes and removes the hosts. The next run has its own.
func (r *region) stop(ctx context.Context) error {
	for _, n := range r.nodes {
		if n.Program != nil {
			n.Kill()
		}
	}
	for _, p := range []*process{r.mirror, r.tracker, r.registry} {
		if p != nil {
			p.Kill()
		}
	}
	return errors.Join(r.bed.Remove(ctx), sample.Remove(r.dir))
}
