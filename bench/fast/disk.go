package main

import (
	"context"
	"errors"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/tracker/wire"
)

// slowRate is what a default cloud volume writes, in bytes per second.
const slowRate = 125e6

// addSlowDisk sets r.disk to an empty ext4 with room for a model.
func (r *region) addSlowDisk(ctx context.Context, m *modelImage) (err error) {
	if r.device == "" {
		if r.device, err = disktest.BuildDevice(ctx, r.dir); err != nil {
			return err
		}
	}
	r.disk, err = disktest.New(ctx, disktest.Config{
		Device: r.device, Dir: r.path("disk"), Size: 2*m.size + 1<<30, Rate: slowRate,
	})
	return err
}

// slowDir is the folder of the daemon that uses r.disk.
func (r *region) slowDir() string { return r.path("disk", "shoal") }

// moveTo gives a daemon another folder, unless dir is "".
func moveTo(d *regiontest.Daemon, dir string) {
	if dir != "" {
		d.Dir = dir
		d.SetFlag("--dir", dir)
	}
}

// folders are those of a mirror and its nodes. "" is the usual one in memory.
type folders struct {
	mirror string
	nodes  []string
}

func (r *region) compareDisk(ctx context.Context) (figures, error) {
	// With few layers, all would begin before the disk is busy. That hides a wait at the beginning of a layer.
	m, err := r.pushed(ctx, shape{r.size, 16})
	if err != nil {
		return nil, err
	}
	var alone, node, mirror, pair, neighbour float64
	for _, side := range []struct {
		seconds *float64
		folders
	}{
		{&node, folders{nodes: []string{r.slowDir()}}},
		{&alone, folders{nodes: []string{""}}},
		{&mirror, folders{mirror: r.slowDir(), nodes: []string{""}}},
		{&pair, folders{nodes: []string{"", ""}}},
		{&neighbour, folders{nodes: []string{"", r.slowDir()}}},
	} {
		*side.seconds, err = r.timeFirstNode(ctx, m, side.folders)
		if err := errors.Join(err, r.reset(ctx)); err != nil || r.isWarmUp {
			return nil, err
		}
	}
	return figures{"node": node / alone, "mirror": mirror / alone, "neighbour": neighbour / pair, "memory_seconds": alone}, nil
}

// timeFirstNode lets new nodes get a model together through a new mirror. It returns the seconds of the
// first node. Unlike deliver, it waits for nothing else, which could be a slow disk.
func (r *region) timeFirstNode(ctx context.Context, m *modelImage, in folders) (float64, error) {
	if err := r.addSlowDisk(ctx, m); err != nil {
		return 0, err
	}
	if err := r.startMirrorIn(ctx, r.registry, in.mirror); err != nil {
		return 0, err
	}
	for _, dir := range in.nodes {
		if _, err := r.startNode(ctx, nodeOptions{dir: dir}); err != nil {
			return 0, err
		}
	}
	if err := r.touchMemory(m.size * int64(len(in.nodes)+1)); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := r.wantEverywhere(ctx, m); err != nil {
		return 0, err
	}
	if _, err := awaitModel(ctx, r.Nodes[0], m); err != nil {
		return 0, err
	}
	return time.Since(began).Seconds(), sample.Check(ctx, r.Nodes[0].ModelDir(m.name), m.sums)
}

func (r *region) wantEverywhere(ctx context.Context, m *modelImage) error {
	wanted := wire.DesiredModel{Name: m.name, Reference: m.reference(r.upstream), AllNodes: true}
	return r.Control.SetDesired(ctx, wire.Desired{Models: []wire.DesiredModel{wanted}})
}
