package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

// region is a registry, a tracker, two mirrors and some nodes, each on a host of its own.
type region struct {
	*regiontest.Region
	bed      *testbed.Bed
	all      []*daemon // in the order of their start
	nodes    []*daemon
	registry string // host:port, as in references
}

const (
	// address is the address of this process in the network of the hosts. It acts as the controller.
	address = "10.77.0.1"
	mirrors = 2
	// scrub is the interval at which every other node hashes its whole disk. It limits how long a flipped byte can stay.
	scrub = "20s"
	// stay is how long a node keeps the blobs that containerd has pulled.
	stay = "15s"
)

// scale is how fast and how large things are.
type scale struct {
	registryRate, nodeRate string // of links, in the format of tc(8)
	// A node's disk has space for all desired models, and for some that nobody uses any more. A mirror has less space, and
	// has to remove blobs that were not read for long.
	nodeDisk, mirrorDisk string
	weights              int64 // bytes of a file; more than 16 MiB, so that it is a layer of its own
}

var (
	// slowLinks make a transfer take seconds, so that faults happen during transfers.
	slowLinks = scale{"60mbit", "120mbit", "320m", "256m", 17 << 20}
	// fastLinks make nodes lease runs, and fetch ranges from their neighbours.
	fastLinks = scale{"600mbit", "1200mbit", "1280m", "1024m", 68 << 20}
)

// newRegion makes the hosts and their disks. It starts no process.
func newRegion(ctx context.Context, dir, logs, shoal string, nodes int, size scale) (*region, error) {
	bed, err := testbed.New(ctx, logs)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	r := &region{Region: &regiontest.Region{Shoal: shoal, Dir: dir, Profiling: true}, bed: bed}
	reg, err := r.addHost(ctx, registry, r.NewRegistry(self, r.Path("registry")), size.registryRate, "")
	if err != nil {
		return nil, err
	}
	r.registry = reg.process.Listen
	if err := testbed.Run(ctx, "ip", "addr", "add", address+"/16", "dev", "br0"); err != nil {
		return nil, err
	}
	if _, err := r.addHost(ctx, tracker, r.NewTracker(), "", ""); err != nil {
		return nil, err
	}
	for i := range mirrors {
		m := r.NewMirror(fmt.Sprint("mirror-", i+1),
			regiontest.Upstream(r.registry), "--tracker", r.Tracker.URL(), "--keep-free", "8MiB")
		if _, err := r.addHost(ctx, mirror, m, size.nodeRate, size.mirrorDisk); err != nil {
			return nil, err
		}
	}
	for i := range nodes {
		if err := r.addNode(ctx, fmt.Sprint("node-", i+1), size, i%2 == 1); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (r *region) addNode(ctx context.Context, name string, size scale, noScrub bool) error {
	kubelet, containerd := r.path(name, "kubelet"), r.path(name, "containerd")
	peer := r.NewNode(name, regiontest.NoYield,
		"--kubelet-dir", kubelet, "--keep-free", "8MiB", "--scrub", scrub,
		"--containerd-config", r.path(name, "certs.d"), "--containerd-registry", r.registry,
		"--containerd-root", containerd, "--containerd-stay", stay,
		"--max-refetch-wait", "10s", // disks are filled again and again, and each round ends with all models
	)
	for _, m := range r.of(mirror)[1:] {
		peer.Args = append(peer.Args, "--mirror", m.process.URL())
	}
	n, err := r.addHost(ctx, node, peer, size.nodeRate, size.nodeDisk)
	if err != nil {
		return err
	}
	if n.noScrub = noScrub; noScrub {
		peer.SetFlag("--scrub", "0")
	}
	r.nodes = append(r.nodes, n)
	return errors.Join(os.MkdirAll(kubelet, 0o755), os.MkdirAll(containerd, 0o755))
}

// path returns the path of a file that belongs to a host, but is not on its small disk.
func (r *region) path(host, name string) string { return r.Path("etc", host, name) }

// addHost gives a process its host. If size is not "", the host has a disk of this size.
func (r *region) addHost(ctx context.Context, role string, p *regiontest.Daemon, rate, size string) (*daemon, error) {
	h, err := r.bed.Host(ctx, p.Name, "a", rate)
	if err != nil {
		return nil, err
	}
	d := &daemon{role: role, host: h, process: p.On(h.Place, h.IP)}
	r.all = append(r.all, d)
	if size == "" {
		return d, nil
	}
	d.disk = r.Path("disks", p.Name)
	p.Dir = filepath.Join(d.disk, "shoal")
	p.SetFlag("--dir", p.Dir)
	if err := os.MkdirAll(d.disk, 0o755); err != nil {
		return nil, err
	}
	if err := unix.Mount("tmpfs", d.disk, "tmpfs", 0, "size="+size); err != nil {
		return nil, fmt.Errorf("disk of %s: %w", p.Name, err)
	}
	return d, nil
}

// of returns the daemons with a role.
func (r *region) of(role string) []*daemon {
	var out []*daemon
	for _, d := range r.all {
		if d.role == role {
			out = append(out, d)
		}
	}
	return out
}
