//go:build linux

package demo

import (
	"context"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/tracker/client"
)

// startRegistry starts the registry in this process.
func (d *demo) startRegistry(ctx context.Context, group *errgroup.Group) error {
	server, err := distributionapp.NewLocal(distributionapp.LocalConfig{ //nolint:contextcheck // Run gets the context
		Dir: filepath.Join(d.dir, "registry"), UplinkBytesPerSecond: d.cfg.Uplink,
	}, d.sent.serve)
	if err != nil {
		return err
	}
	d.host = server.Addr().String()
	group.Go(func() error { return server.Run(ctx) })
	d.repo, err = registry.Open(d.host+"/models/demo:v1", registry.Config{PlainHTTP: true})
	return err
}

// startRegion starts the tracker, the mirror and the nodes, and connects to the tracker.
func (d *demo) startRegion(ctx context.Context) error {
	if !d.cfg.Plaintext {
		if err := certs.CreateCA(filepath.Join(d.dir, "ca")); err != nil {
			return err
		}
	}
	trackerAddr, err := d.startDaemon(ctx, "tracker", "tracker", "tracker", "tracker", "--listen", "127.0.0.1:0")
	if err != nil {
		return err
	}
	mirrorAddr, err := d.startDaemon(ctx, "mirror", "mirror", "mirror", "mirror", "--listen", "127.0.0.1:0",
		"--dir", filepath.Join(d.dir, "mirror"), "--upstream", d.host+"=http://"+d.host)
	if err != nil {
		return err
	}
	scheme := "https://"
	if d.cfg.Plaintext {
		scheme = "http://"
	}
	for i := range d.cfg.Nodes {
		name := fmt.Sprintf("node-%d", i+1)
		d.names = append(d.names, name)
		_, err := d.startDaemon(ctx, name, "swarm", "node/"+name, "peer", "--name", name,
			"--listen", fmt.Sprintf("127.0.0.%d:0", i+2), "--dir", d.nodeDir(name),
			"--tracker", scheme+trackerAddr, "--mirror", scheme+mirrorAddr, "--upstream", d.host+"=http://"+d.host,
			"--no-yield") // otherwise the peer would yield to the mirror and the registry as it does to Pods
		if err != nil {
			return err
		}
	}
	controllerTLS, err := d.controllerTLS()
	if err != nil {
		return err
	}
	d.tracker, err = client.New(client.Config{URL: scheme + trackerAddr, TLS: controllerTLS})
	return err
}

func (d *demo) nodeDir(name string) string { return filepath.Join(d.dir, name) }

// startDaemon starts shoal with args and a certificate for role. `what` selects the address that it returns, as in
// startProcess.
func (d *demo) startDaemon(ctx context.Context, name, what, role string, args ...string) (string, error) {
	if d.cfg.Plaintext {
		args = append(args, "--plaintext")
	} else {
		dir, err := d.issueCertificate(role)
		if err != nil {
			return "", err
		}
		args = append(args, "--certs", dir)
	}
	p, addr, err := startProcess(ctx, name, what, args...)
	if err != nil {
		return "", err
	}
	d.procs = append(d.procs, p)
	return addr, nil
}

func (d *demo) issueCertificate(role string) (dir string, err error) {
	id, err := certs.ParseIdentity(role)
	if err != nil {
		return "", err
	}
	dir = filepath.Join(d.dir, "certs", filepath.FromSlash(role))
	return dir, certs.Issue(filepath.Join(d.dir, "ca"), dir, id)
}

func (d *demo) controllerTLS() (*tls.Config, error) {
	if d.cfg.Plaintext {
		return nil, nil //nolint:nilnil // client.Config takes nil for no TLS
	}
	dir, err := d.issueCertificate("controller")
	if err != nil {
		return nil, err
	}
	bundle, err := certs.Load(dir)
	if err != nil {
		return nil, err
	}
	return bundle.Client(certs.Tracker), nil
}

// stopAll stops the processes. The nodes end first, because they use the others.
func (d *demo) stopAll() {
	if d.tracker != nil {
		d.tracker.Close()
	}
	for _, p := range slices.Backward(d.procs) {
		p.stop()
	}
	if d.repo != nil {
		d.repo.Close()
	}
}
