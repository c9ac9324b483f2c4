package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// region is a registry, a mirror, a tracker and nodes, each on a host of its own.
type region struct {
	*regiontest.Region
	suite    *suite
	bed      *testbed.Bed
	hosts    map[string]*testbed.Host // by the name of their daemon
	registry *regiontest.Daemon
	peak     int64    // highest anonymous memory of a node so far
	before   counters // when the measured work began
}

// node is a peer on its host.
type node = regiontest.Daemon

// newRegion starts everything except the nodes. registryRate and mirrorRate limit the links of these hosts. The tracker's link has no
// limit, because the tracker sends no bytes of models. After an error, the region is returned as far as it was started.
func (s *suite) newRegion(ctx context.Context, bed *testbed.Bed, registryRate, mirrorRate string) (*region, error) {
	dir, err := os.MkdirTemp(s.dir, "region-")
	if err != nil {
		return nil, err
	}
	r := &region{suite: s, bed: bed, hosts: map[string]*testbed.Host{}, Region: &regiontest.Region{
		Shoal: s.shoal, Dir: dir, CertsByCommand: true,
		Plaintext: s.flags.plaintext, Profiling: s.flags.profiles != "",
	}}
	start := func(d *regiontest.Daemon, rate string) error {
		if err := r.giveHost(ctx, d, "a", rate); err != nil {
			return err
		}
		return d.Start(ctx)
	}
	r.registry = r.NewRegistry(s.self, filepath.Join(s.dir, "registry"))
	if err := errors.Join(start(r.registry, registryRate), start(r.NewTracker(), "")); err != nil {
		return r, err
	}
	return r, start(r.NewMirror("mirror", regiontest.Upstream(r.registry.Listen)), mirrorRate)
}

func (r *region) giveHost(ctx context.Context, d *regiontest.Daemon, zone, rate string) error {
	h, err := r.bed.Host(ctx, d.Name, zone, rate)
	if err != nil {
		return err
	}
	d.On(h.Place, h.IP)
	r.hosts[d.Name] = h
	return nil
}

// addHost creates another node and its host, but does not start it.
func (r *region) addHost(ctx context.Context, zone, rate string) (*node, error) {
	n := r.NewNode(fmt.Sprint("node-", len(r.Nodes)+1), "--zone", zone, regiontest.NoYield)
	return n, r.giveHost(ctx, n, zone, rate)
}

// addNode starts another node in the first zone.
func (r *region) addNode(ctx context.Context, rate string) (*node, error) {
	n, err := r.addHost(ctx, "a", rate)
	if err != nil {
		return nil, err
	}
	return n, n.Start(ctx)
}

// stop kills all processes and removes the hosts. The next run has its own.
func (r *region) stop(ctx context.Context) error {
	r.Close()
	return errors.Join(r.bed.Remove(ctx), sample.Remove(r.Dir))
}
