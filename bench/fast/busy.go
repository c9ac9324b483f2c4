package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/podvolume"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// compareBusy lets a Pod wait for two models that the mirror has. A neighbour has one of them too, but two endless loops
// occupy its CPU. The neighbour and the loops run on CPU 1, and the waiting node on CPU 0.
func (r *region) compareBusy(ctx context.Context) (figures, error) {
	if os.Geteuid() != 0 || runtime.NumCPU() < 2 {
		return nil, errors.New("mounts need root, and the busy node a CPU of its own: choose other comparisons with --only")
	}
	const size = 100 << 20
	beside, besideErr := r.pushed(ctx, shape{size, 1})
	alone, err := r.pushed(ctx, shape{size + 4096, 1})
	if err := errors.Join(besideErr, err, r.startMirror(ctx, r.registry)); err != nil {
		return nil, err
	}
	holder, err := r.startNode(ctx, nodeOptions{command: []string{"taskset", "-c", "1", r.shoal}, flags: []string{}})
	if err != nil {
		return nil, err
	}
	for _, m := range []*modelImage{alone, beside} { // the second one replaces the first
		if _, err := r.deliver(ctx, m, holder); err != nil {
			return nil, err
		}
	}
	kubelet := r.runPath("kubelet")
	if err := os.MkdirAll(filepath.Join(kubelet, "pods"), 0o755); err != nil {
		return nil, err
	}
	cold := nodeOptions{command: []string{"taskset", "-c", "0", r.shoal}, flags: []string{"--kubelet-dir", kubelet}}
	if _, err := r.startNode(ctx, cold); err != nil {
		return nil, err
	}
	for range 2 {
		loop := r.command("taskset", "-c", "1", "sh", "-c", "while :; do :; done")
		if err := loop.Start(); err != nil {
			return nil, err
		}
		defer func() { _ = loop.Process.Kill(); _ = loop.Wait() }()
	}
	fromMirror, mirrorErr := r.mountAsPod(ctx, kubelet, alone)
	withHolder, err := r.mountAsPod(ctx, kubelet, beside)
	return figures{"time": withHolder / fromMirror, "seconds": withHolder}, errors.Join(mirrorErr, err)
}

// mountAsPod asks a node for an inline volume as the kubelet does, and returns the seconds until it is mounted.
func (r *region) mountAsPod(ctx context.Context, kubelet string, m *modelImage) (seconds float64, err error) {
	// The nodes finish their earlier work, and forget its rate.
	if err := errors.Join(retry.Sleep(ctx, 3*time.Second), r.touchMemory(m.size)); err != nil {
		return 0, err
	}
	volume := podvolume.Volume{Kubelet: kubelet, Name: m.name, Image: m.reference(r.upstream)}
	mounting, cancel := context.WithTimeout(ctx, m.timeout())
	defer cancel()
	began := time.Now()
	if err := volume.Mount(mounting); err != nil {
		return 0, err
	}
	seconds, err = time.Since(began).Seconds(), sample.Check(ctx, volume.Dir(), m.sums)
	return seconds, errors.Join(err, volume.Unmount(context.WithoutCancel(ctx)))
}
