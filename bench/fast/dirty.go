package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
)

// This file measures a node with a slow disk, and a model of twice the limit for dirty pages. The mirror
// has the model already. The files are mostly zeros, so that their source, the registry and the disk need
// no memory. Shoal and the disk's rate treat zeros like other bytes.
//
// The peer has a memory cgroup without a limit, as in the chart. With cgroup v1, only the machine's limit
// for dirty pages applies. With v2, Linux also derives one from the memory that the cgroup and its parents
// may still use. Here it has no parent with a limit, such as the kubelet's cgroup for all Pods.

// fittingShare is the part of the limit that is compared with memory. With its default settings, Linux
// begins to slow writers down at three quarters.
const fittingShare = 0.7

// compareDirty uses the limit of the machine.
func (r *region) compareDirty(ctx context.Context) (figures, error) {
	limits, err := nodespeed.ReadDirtyLimits()
	if err != nil {
		return nil, err
	}
	if !r.isWarmUp {
		return r.deliverBeyond(ctx, limits.Hard, false)
	}
	// The mirror's copy takes memory, and so lowers the limit. With 20 % of 28 GiB, a model of 8 GiB
	// leaves a limit of 4 GiB.
	twice := 2 * float64(limits.Hard)
	return nil, r.prepareLarge(ctx, int64(twice/(1+twice/float64(limits.Memory))))
}

// compareDirtyDisk gives the disk a limit of its own, which takes less time and memory. Linux lowers such
// a limit for a disk that has done little of the machine's recent writing.
func (r *region) compareDirtyDisk(ctx context.Context) (figures, error) {
	if r.isWarmUp {
		return nil, r.prepareLarge(ctx, r.size)
	}
	return r.deliverBeyond(ctx, r.size/2, true)
}

// filledMirror is the folder that the mirrors of all runs use.
func (s *suite) filledMirror() string { return s.path("models", "mirror") }

// prepareLarge brings r.large into the registry and filledMirror.
func (r *region) prepareLarge(ctx context.Context, size int64) (err error) {
	m := &modelImage{shape: shape{size >> 20 << 20, 4}, name: "large", dir: r.path("models", "large")}
	if m.sums, err = sample.MakeSparse(ctx, m.dir, m.size, m.files, 0); err != nil {
		return err
	}
	r.large = m
	if err := r.Run(ctx, "push", m.dir, m.reference(r.registry)); err != nil {
		return err
	}
	if err := sample.DigHoles(ctx, r.path("registry")); err != nil {
		return err
	}
	if _, err := r.startLarge(ctx, nodeOptions{}, 0); err != nil {
		return err
	}
	if _, err := awaitModel(ctx, r.Nodes[0], m); err != nil {
		return err
	}
	return errors.Join(r.awaitFills(ctx), r.Mirror.Stop(wait.Patience))
}

// deliverBeyond does one run. If ofDisk is true, it sets the limit for the slow disk.
func (r *region) deliverBeyond(ctx context.Context, limit int64, ofDisk bool) (_ figures, err error) {
	cgroup, err := newMemoryCgroup()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.reset(ctx), os.Remove(cgroup)) }()
	o := nodeOptions{command: []string{"sh", "-ec", `echo $$ >"$0/cgroup.procs"; exec "$@"`, cgroup, r.shoal}}
	m, fitting := r.large, int64(fittingShare*float64(limit))

	began, err := r.startLarge(ctx, o, fitting)
	inMemory := time.Since(began).Seconds()
	if err := errors.Join(err, r.reset(ctx), r.addSlowDisk(ctx, m)); err != nil {
		return nil, err
	}
	if ofDisk {
		if err := r.limitDisk(limit); err != nil {
			return nil, err
		}
	}
	o.dir = r.slowDir()
	if began, err = r.startLarge(ctx, o, fitting); err != nil {
		return nil, err
	}
	onDisk, diskTime := time.Since(began).Seconds(), float64(m.size)/slowRate
	if _, err := awaitModel(ctx, r.Nodes[0], m); err != nil {
		return nil, err
	}
	seconds := time.Since(began).Seconds()
	return figures{
		"limit_gib": float64(limit) / (1 << 30), "model_gib": m.gib(), "seconds": seconds,
		"disk_time": seconds / diskTime, "fitting_part": onDisk / inMemory,
	}, sample.Check(ctx, r.Nodes[0].ModelDir(m.name), m.sums)
}

// limitDisk first writes to the disk, because Linux gives an unused one only a fraction of its limit.
func (r *region) limitDisk(limit int64) error {
	file := r.disk.Path("zeros")
	return errors.Join(os.WriteFile(file, make([]byte, 128<<20), 0o600), r.disk.Sync(), os.Remove(file), r.disk.LimitDirty(limit))
}

// startLarge lets a new node fetch r.large. It returns when the node has received a number of bytes.
func (r *region) startLarge(ctx context.Context, o nodeOptions, bytes int64) (began time.Time, err error) {
	if err := r.startMirrorIn(ctx, r.registry, r.filledMirror()); err != nil {
		return began, err
	}
	n, err := r.startNode(ctx, o)
	if err := errors.Join(err, r.touchMemory(bytes)); err != nil {
		return began, err
	}
	began = time.Now()
	if err := r.wantEverywhere(ctx, r.large); err != nil {
		return began, err
	}
	ctx, cancel := context.WithTimeout(ctx, r.large.timeout())
	defer cancel()
	return began, wait.PollEvery(ctx, 20*time.Millisecond, func(ctx context.Context) error {
		status, err := n.Status(ctx)
		if err != nil {
			return wait.Final(err)
		}
		for _, m := range status.Models {
			if m.Name == r.large.name && m.Bytes >= bytes {
				return nil
			}
		}
		return fmt.Errorf("the node has less than %d bytes: %+v", bytes, status.Models)
	})
}

// newMemoryCgroup returns the folder of a cgroup without limits. It takes over that of a killed run.
func newMemoryCgroup() (string, error) {
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err != nil {
		root = filepath.Join(root, "memory") // v1
	}
	dir := filepath.Join(root, dirPrefix+"peer")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(dir, "memory.stat")); err != nil {
		return "", errors.Join(fmt.Errorf("%s lacks the controller for memory", root), os.Remove(dir))
	}
	return dir, nil
}
