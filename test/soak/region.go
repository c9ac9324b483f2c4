package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/tracker/client"
)

// region is a registry, a tracker, two mirrors and some nodes, each on a host of its own.
type region struct {
	dir      string
	shoal    string // the program
	bed      *testbed.Bed
	all      []*daemon // in the order of their start
	nodes    []*daemon
	registry string // host:port, as in references
	tracker  string // its address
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

// newRegion makes the hosts, their disks and certificates.
func newRegion(ctx context.Context, dir, logs, shoal string, nodes int, size scale) (*region, error) {
	bed, err := testbed.New(ctx, logs)
	if err != nil {
		return nil, err
	}
	r := &region{dir: dir, shoal: shoal, bed: bed}
	if err := certs.CreateCA(filepath.Join(dir, "ca")); err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	reg, err := r.host(ctx, registry, "registry", size.registryRate, "")
	if err != nil {
		return nil, err
	}
	r.registry = reg.host.IP + ":5000"
	reg.what, reg.args = "registry", []string{self, "registry", filepath.Join(dir, "registry"), r.registry}
	if err := testbed.Run(ctx, "ip", "addr", "add", address+"/16", "dev", "br0"); err != nil {
		return nil, err
	}

	track, err := r.host(ctx, tracker, "tracker", "", "")
	if err != nil {
		return nil, err
	}
	r.tracker = "https://" + track.host.IP + ":7070"
	if err := r.daemon(track, "tracker", "tracker", "tracker", "--listen", track.host.IP+":7070"); err != nil {
		return nil, err
	}
	var flags []string
	for i := range mirrors {
		m, err := r.host(ctx, mirror, fmt.Sprintf("mirror-%d", i+1), size.nodeRate, size.mirrorDisk)
		if err != nil {
			return nil, err
		}
		err = r.daemon(m, "mirror", "mirror", "mirror", "--listen", m.host.IP+":7071", "--dir", filepath.Join(m.disk, "shoal"),
			"--upstream", r.registry+"=http://"+r.registry, "--tracker", r.tracker, "--keep-free", "8MiB")
		if err != nil {
			return nil, err
		}
		flags = append(flags, "--mirror", "https://"+m.host.IP+":7071")
	}
	for i := range nodes {
		name := fmt.Sprintf("node-%d", i+1)
		n, err := r.host(ctx, node, name, size.nodeRate, size.nodeDisk)
		if err != nil {
			return nil, err
		}
		r.nodes = append(r.nodes, n)
		for _, dir := range []string{"kubelet", "containerd"} {
			if err := os.MkdirAll(r.path(name, dir), 0o755); err != nil {
				return nil, err
			}
		}
		scrubEvery := scrub
		if n.noScrub = i%2 == 1; n.noScrub {
			scrubEvery = "0"
		}
		err = r.daemon(n, "node/"+name, "swarm", append([]string{
			"peer", "--name", name, "--listen", n.host.IP + ":7072", "--dir", filepath.Join(n.disk, "shoal"), "--tracker", r.tracker,
			"--kubelet-dir", r.path(name, "kubelet"), "--keep-free", "8MiB", "--scrub", scrubEvery,
			"--containerd-config", r.path(name, "certs.d"), "--containerd-registry", r.registry,
			"--containerd-root", r.path(name, "containerd"), "--containerd-stay", stay,
			"--max-refetch-wait", "10s", // disks are filled again and again, and each round ends with all models
			// All processes share the CPUs. Otherwise each node would slow down for the others, as for Pods.
			"--no-yield",
		}, flags...)...)
		if err != nil {
			return nil, err
		}
	}
	return r, nil
}

// path returns the path of a file that belongs to a host, but is not on its small disk.
func (r *region) path(host, name string) string { return filepath.Join(r.dir, "etc", host, name) }

// host adds a host. If size is not "", the host has a disk of this size.
func (r *region) host(ctx context.Context, role, name, rate, size string) (*daemon, error) {
	h, err := r.bed.Host(ctx, name, "a", rate)
	if err != nil {
		return nil, err
	}
	d := &daemon{role: role, host: h}
	r.all = append(r.all, d)
	if size == "" {
		return d, nil
	}
	d.disk = filepath.Join(r.dir, "disks", name)
	if err := os.MkdirAll(d.disk, 0o755); err != nil {
		return nil, err
	}
	if err := unix.Mount("tmpfs", d.disk, "tmpfs", 0, "size="+size); err != nil {
		return nil, fmt.Errorf("disk of %s: %w", name, err)
	}
	return d, nil
}

// daemon says what runs on the host.
func (r *region) daemon(d *daemon, identity, what string, args ...string) error {
	dir, err := r.certificate(identity)
	if err != nil {
		return err
	}
	d.what = what
	d.args = append(append([]string{r.shoal}, args...), "--certs", dir, "--pprof")
	return nil
}

func (r *region) certificate(identity string) (dir string, err error) {
	id, err := certs.ParseIdentity(identity)
	if err != nil {
		return "", err
	}
	dir = filepath.Join(r.dir, "certs", filepath.FromSlash(identity))
	return dir, certs.Issue(filepath.Join(r.dir, "ca"), dir, id)
}

// controller returns a client of the tracker with a controller's rights.
func (r *region) controller() (*client.Client, error) {
	dir, err := r.certificate("controller")
	if err != nil {
		return nil, err
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		return nil, err
	}
	return client.New(client.Config{URL: r.tracker, TLS: bundle.Client(certs.Tracker)})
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
