// Package regiontest runs a region of real processes for tests and benchmarks: a tracker, mirrors
// and nodes with mutual TLS, on loopback or on the hosts of package testbed.
//
// It also runs the programs of earlier releases, so it uses only flags that all of them have.
package regiontest

import (
	"context"
	"path/filepath"
	"slices"
	"sync"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/tracker/client"
)

// Region creates daemons that know each other. Set at least Shoal and Dir, and call Close.
type Region struct {
	Shoal     string        // the program
	Dir       string        // for certificates and the daemons' data
	Place     program.Place // where commands run, and daemons unless Daemon.On moves them
	Plaintext bool          // daemons do not use TLS
	Profiling bool          // daemons serve /debug/pprof
	// CertsByCommand lets the program create the certificates, in the format of its own release.
	// Otherwise this process does, which saves 0.1 s of CPU time for each.
	CertsByCommand bool

	Tracker *Daemon
	Mirror  *Daemon // the one that new nodes use
	Nodes   []*Daemon
	Control *client.Client // has a controller's rights; set by StartTracker

	daemons []*Daemon

	mu     sync.Mutex
	issued []string // identities
}

// Close kills all daemons. Their data stays.
func (r *Region) Close() {
	for _, d := range slices.Backward(r.daemons) {
		if d.Program != nil {
			d.Kill()
		}
	}
	if r.Control != nil {
		r.Control.Close()
	}
}

// Path returns a path below Dir.
func (r *Region) Path(names ...string) string { return filepath.Join(r.Dir, filepath.Join(names...)) }

// URL returns the URL of a daemon that listens at addr.
func (r *Region) URL(addr string) string {
	if r.Plaintext {
		return "http://" + addr
	}
	return "https://" + addr
}

// Run runs a command of the program to its end.
func (r *Region) Run(ctx context.Context, args ...string) error {
	return r.Place.Output(ctx, nil, append([]string{r.Shoal}, args...)...)
}

// StartTracker starts a tracker on loopback, and connects Control to it.
func (r *Region) StartTracker(ctx context.Context) (err error) {
	if err := r.NewTracker().Start(ctx); err != nil {
		return err
	}
	r.Control, err = r.Client(ctx, "controller")
	return err
}

// Client returns a client of the tracker with the rights of an identity. The caller closes it.
func (r *Region) Client(ctx context.Context, identity string) (*client.Client, error) {
	cfg := client.Config{URL: r.Tracker.URL()}
	if !r.Plaintext {
		bundle, err := r.Bundle(ctx, identity)
		if err != nil {
			return nil, err
		}
		cfg.TLS = bundle.Client(certs.Tracker)
	}
	return client.New(cfg)
}

// ApplyDesired runs shoal desired with a file. Unlike Control, it speaks the protocol of the
// program's release, and needs no route from this process to the tracker's host.
func (r *Region) ApplyDesired(ctx context.Context, file string) error {
	if _, err := r.Certs(ctx, "controller"); err != nil {
		return err
	}
	return r.Tracker.Place.Output(ctx, nil,
		r.Shoal, "desired", file, "--tracker", r.Tracker.URL(), r.tlsFlag("controller"))
}
