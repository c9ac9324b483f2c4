package main

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// This file runs the programs with which Shoal is compared.

// usage is what a program has needed until its end.
type usage struct {
	seconds, cpu float64
}

// timed runs a program to its end.
func (s *suite) timed(ctx context.Context, args ...string) (usage, error) {
	if err := s.touchMemory(s.size); err != nil {
		return usage{}, err
	}
	cmd := s.command(args...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	began := time.Now()
	if err := cmd.Start(); errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return usage{}, fmt.Errorf("%w: make bench-fast installs it", err)
	} else if err != nil {
		return usage{}, err
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
	if err := cmd.Wait(); err != nil {
		return usage{}, fmt.Errorf("%v: %w\n%s", args, err, &out)
	}
	state := cmd.ProcessState
	return usage{
		seconds: time.Since(began).Seconds(), cpu: (state.UserTime() + state.SystemTime()).Seconds(),
	}, nil
}

// downloadPlainly returns the seconds that a download of the layers takes without TLS and hashes.
func (r *region) downloadPlainly(ctx context.Context, m *modelImage, registry string, connections int) (float64, error) {
	files, err := r.layersAt(ctx, m, registry)
	if err := errors.Join(err, r.touchMemory(m.size)); err != nil {
		return 0, err
	}
	seconds, err := download{connections: connections}.toFolder(ctx, files, r.runPath("plain"))
	return seconds, errors.Join(err, sample.Remove(r.runPath("plain")))
}

// downloadByAria2 is downloadPlainly with aria2, which gets its highest number of connections.
func (r *region) downloadByAria2(ctx context.Context, m *modelImage, registry string) (float64, error) {
	files, err := r.layersAt(ctx, m, registry)
	if err != nil {
		return 0, err
	}
	args := []string{
		"aria2c", "--no-conf", "--quiet", "--force-sequential", "--file-allocation=none", "--split=16",
		"--max-connection-per-server=16", "--min-split-size=4M", "--dir", r.runPath("aria2"),
	}
	for _, f := range files {
		args = append(args, f.url)
	}
	u, err := r.timed(ctx, args...)
	return u.seconds, errors.Join(err, sample.Remove(r.runPath("aria2")))
}

//go:embed libtorrent.py
var libtorrentScript string

// sendByLibtorrent returns the seconds in which one process of libtorrent gets the only file of a model from another one.
func (r *region) sendByLibtorrent(ctx context.Context, m *modelImage) (float64, error) {
	torrent, dir := m.dir+".torrent", r.runPath("libtorrent")
	file := filepath.Join(m.dir, slices.Collect(maps.Keys(m.sums))[0])
	seed, err := r.place.StartTool(ctx, "seed", r.flags.python, "-c", libtorrentScript, "seed", torrent, file)
	if err != nil {
		return 0, fmt.Errorf("%w\nmake bench-fast installs libtorrent", err)
	}
	defer seed.Kill()
	if err := r.touchMemory(m.size); err != nil {
		return 0, err
	}
	var seconds float64
	if err := r.place.Output(ctx, &seconds, r.flags.python, "-c", libtorrentScript, "get", torrent, dir, seed.Addr()); err != nil {
		return 0, err
	}
	return seconds, errors.Join(sample.Check(ctx, dir, m.sums), sample.Remove(dir))
}
