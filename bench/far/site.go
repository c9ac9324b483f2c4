package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// site is the link, the servers and the model of one row.
type site struct {
	flags flags
	row   row
	host  *testbed.Host // the far side
	ip    [2]string     // by side
	place program.Place // the near side

	certificate    tls.Certificate
	sums           map[string]string // of the model's files
	digest         string            // of its image
	modelHub       string
	hubFiles       []string       // signed addresses of its storage
	limit          time.Duration  // for a program, or 0
	source, target hostedRegistry // each run has an empty target
}

const image = "/model:v1"

func (s *site) path(names ...string) string {
	return filepath.Join(testbed.RunDir(), s.row.name, filepath.Join(names...))
}

// start prepares the site, which works until ctx ends.
func (s *site) start(ctx context.Context) (err error) {
	s.place = program.Place{Name: "near", Command: s.command}
	if s.sums, err = sample.Make(ctx, s.path("model"), s.row.mib<<20, s.row.files, 1); err != nil {
		return err
	}
	if err := errors.Join(s.makeCertificate(), s.flags.link.connect(ctx, s.host, s.ip[near], s.ip[far])); err != nil {
		return err
	}
	if s.row.fromModelHub {
		return s.startModelHub(ctx)
	}
	if s.source, err = s.startRegistry(ctx, s.row.source, s.path("source")); err != nil {
		return err
	}
	var pushed struct {
		Digest string `json:"digest"`
	}
	err = s.place.Output(ctx, &pushed, s.flags.shoal, "push", s.path("model"), s.source.direct+image, "--json")
	s.digest = pushed.Digest
	return err
}

// command returns a command that knows neither the user's logins nor a cache of an earlier run.
func (s *site) command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // ended by its owner
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + s.path("run"), "SSL_CERT_FILE=" + s.path("ca.pem"), "HF_ENDPOINT=" + s.modelHub,
		"_CONTAINERS_ROOTLESS_UID=1", // skopeo then keeps its cache in HOME
	}
	return cmd
}

// measure runs a way with an empty target.
func (s *site) measure(ctx context.Context, w way) (took time.Duration, err error) {
	if err := errors.Join(sample.Remove(s.path("run")), os.Mkdir(s.path("run"), 0o755)); err != nil {
		return 0, err
	}
	// A registry may still write after a rival was stopped, so its folder then stays until the benchmark ends.
	dir, err := os.MkdirTemp(s.path(), "target")
	if err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if s.target, err = s.startRegistry(ctx, s.row.target, dir); err != nil {
		return 0, err
	}
	if took, err = w.run(s, ctx); err != nil {
		return 0, fmt.Errorf("%s, %s: %w", s.row.name, w.name, err)
	}
	fmt.Fprintf(os.Stderr, "%s, %s: %.1f s\n", s.row.name, w.name, took.Seconds())
	return took, sample.Remove(dir)
}

// timed runs a program.
func (s *site) timed(ctx context.Context, args ...string) (time.Duration, error) {
	if s.limit > 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, s.limit)
		defer stop()
	}
	began := time.Now()
	err := s.place.Output(ctx, nil, args...)
	return time.Since(began), cmp.Or(ctx.Err(), err)
}

// timedPull pulls the model from a registry, and then checks its files.
func (s *site) timedPull(ctx context.Context, registry string) (time.Duration, error) {
	took, err := s.timed(ctx, s.flags.shoal, "pull", registry+image, s.path("run", "got"))
	if err != nil {
		return 0, err
	}
	return took, sample.Check(ctx, s.path("run", "got"), s.sums)
}

// timedUpload runs a program, and then checks that the target has the model.
func (s *site) timedUpload(ctx context.Context, args ...string) (time.Duration, error) {
	took, err := s.timed(ctx, args...)
	if err == nil {
		_, err = s.timedPull(ctx, s.target.direct)
	}
	return took, err
}
