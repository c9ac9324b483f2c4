package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
	"github.com/shoal-project/shoal/tracker/wire"
)

func measure(ctx context.Context, cfg config) (result, error) {
	out := result{config: cfg, Idle: map[string]load{}, Restarts: map[string]restart{}}
	dir, err := os.MkdirTemp("", "shoal-scale-")
	if err != nil {
		return out, err
	}
	defer os.RemoveAll(dir)
	control, err := cluster.StartControlPlane(ctx, cfg.tools, filepath.Join(dir, "api"))
	if err != nil {
		return out, err
	}
	defer func() { _ = control.Stop() }()
	r := &region{config: cfg, dir: dir, api: &apiServer{control: control}, processes: map[string]*process{}}
	ctx, r.fail = context.WithCancelCause(ctx)
	defer r.running.Wait()
	defer r.fail(nil)
	steps := []func(context.Context, *result) error{r.setUp}
	switch {
	case cfg.onlyStatus:
		steps = append(steps, r.measureStatus)
	case cfg.onlyIdle:
		steps = append(steps, r.measureIdle)
	default:
		steps = append(steps, r.measureIdle, r.measureBytes, r.measureDeletion, r.measureScaleUp,
			r.measureRestarts, r.measureStatus)
	}
	for _, step := range steps {
		err := step(ctx, &out)
		if err := cmp.Or(context.Cause(ctx), err); err != nil {
			return out, err
		}
	}
	return out, nil
}

// await returns the seconds until check succeeds.
func await(ctx context.Context, every time.Duration, check func(context.Context) error) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	began := time.Now()
	err := wait.PollEvery(ctx, every, check)
	return time.Since(began).Seconds(), err
}

func (r *region) setUp(ctx context.Context, _ *result) error {
	began := time.Now()
	if err := r.api.connect(ctx, r.tools, r.dir); err != nil {
		return err
	}
	if err := r.prepare(ctx); err != nil {
		return err
	}
	r.running.Go(func() { r.fail(r.api.watched.Start(ctx)) })
	err := errors.Join(r.api.fill(ctx, r.config), r.start(ctx, tracker), r.start(ctx, mirror))
	fmt.Printf("  the objects exist after %.0f s\n", time.Since(began).Seconds())
	r.nodes.inMemory.Store(true)
	for i := 0; i < r.Nodes && err == nil; i++ {
		err = r.startNode(ctx, i)
	}
	if err != nil {
		return err
	}
	// The tracker should choose among all nodes.
	if err := errors.Join(retry.Sleep(ctx, reportEvery), r.start(ctx, controller)); err != nil {
		return err
	}
	seconds, err := await(ctx, time.Second, r.checkStatuses)
	fmt.Printf("  all statuses are right %.0f s after the controller's first start\n", seconds)
	return cmp.Or(err, r.awaitRest(ctx))
}

// checkStatuses returns an error unless each ModelReplica shows what the nodes and the mirror have.
func (r *region) checkStatuses(ctx context.Context) error {
	var all shoalv1alpha1.ModelReplicaList
	if err := errors.Join(r.api.manageVolumes(ctx), r.api.watched.List(ctx, &all)); err != nil {
		return err
	}
	if len(all.Items) < r.Models+r.Adapters {
		return fmt.Errorf("%d ModelReplicas exist", len(all.Items))
	}
	for _, replica := range all.Items {
		var onDisk, inMemory int32
		if replica.Spec.PreloadConfig != nil {
			onDisk = nodesPerModel
		}
		if r.nodes.inMemory.Load() {
			inMemory = onDisk
		}
		status := replica.Status
		right := status.Nodes.OnDisk == onDisk && status.Nodes.InMemory == inMemory
		for _, kind := range []string{
			shoalv1alpha1.ConditionImageReadable, shoalv1alpha1.ConditionVolumesReady, shoalv1alpha1.ConditionHealthy,
		} {
			right = right && apimeta.IsStatusConditionTrue(status.Conditions, kind)
		}
		if !right {
			return fmt.Errorf("%s: %+v", replica.Name, status)
		}
	}
	return nil
}

// awaitRest waits until the controller has used less than 3 % of a CPU for five seconds.
func (r *region) awaitRest(ctx context.Context) error {
	_, err := await(ctx, time.Millisecond, func(ctx context.Context) error {
		before := r.usage(controller)
		err := retry.Sleep(ctx, 5*time.Second)
		if used := r.usage(controller).cpuSeconds - before.cpuSeconds; used > 0.15 {
			return fmt.Errorf("the controller has used %.2f CPU seconds in 5 s", used)
		}
		return err
	})
	return err
}

func (r *region) measureIdle(ctx context.Context, out *result) error {
	const seconds = 60 // each poll ends at least once
	names, failed := []string{tracker, mirror, controller}, r.nodes.failedCalls.Load()
	before := map[string]usage{}
	for _, name := range names {
		before[name] = r.usage(name)
	}
	if err := retry.Sleep(ctx, seconds*time.Second); err != nil {
		return err
	}
	for _, name := range names {
		now := r.usage(name)
		l := load{
			CPUs: (now.cpuSeconds - before[name].cpuSeconds) / seconds, MiB: now.mib, PeakMiB: now.peakMiB,
			MBPerSecond: float64(now.bytes-before[name].bytes) / 1e6 / seconds,
		}
		out.Idle[name] = l
		fmt.Printf("  idle %s: %.3f CPUs, %.0f MiB (at most %.0f), %.2f MB/s\n", name, l.CPUs, l.MiB, l.PeakMiB, l.MBPerSecond)
	}
	out.IdleFailures = r.nodes.failedCalls.Load() - failed
	if out.IdleFailures > 0 {
		fmt.Printf("  %d calls of idle nodes have failed: %v\n", out.IdleFailures, *r.nodes.lastFailure.Load())
	}
	return nil
}

func (r *region) measureBytes(ctx context.Context, out *result) (err error) {
	pod := newPod("single", 0, modelName(0))
	out.PodBytes, err = r.bytesFor(ctx, pod, r.nodes.all[:1], func(set *wire.DesiredReply) bool {
		return len(set.PodImages) > 0
	})
	if err := cmp.Or(err, r.api.runPod(ctx, pod)); err != nil {
		return err
	}
	adapter := newReplica("adapter-for-nobody")
	id := wire.ImageID(adapter.Spec.Reference)
	out.AdapterBytes, err = r.bytesFor(ctx, adapter, r.nodes.all, func(set *wire.DesiredReply) bool {
		return slices.Contains(set.Images, id)
	})
	fmt.Printf("  a starting Pod: %d bytes; an adapter for no node: %d bytes\n", out.PodBytes, out.AdapterBytes)
	return err
}

// bytesFor creates an object in a quiet time, and returns the tracker's traffic. By then, the change
// must have arrived at the nodes.
func (r *region) bytesFor(ctx context.Context, o client.Object, at []*node, arrived func(*wire.DesiredReply) bool) (int64, error) {
	const notice = pollTime + quietTime // all current pauses end before
	r.nodes.quietFrom.Store(new(time.Now().Add(notice)))
	err := retry.Sleep(ctx, notice+2*time.Second)
	before := r.usage(tracker)
	err = errors.Join(err, r.api.Create(ctx, o), retry.Sleep(ctx, quietTime-3*time.Second))
	bytes := r.usage(tracker).bytes - before.bytes
	for _, n := range at {
		if err == nil && !arrived(n.desired.Load()) {
			err = fmt.Errorf("%s has not heard of %s", nodeName(n.index), o.GetName())
		}
	}
	return bytes, errors.Join(err, retry.Sleep(ctx, quietTime+time.Second)) // the nodes catch up
}

func (r *region) measureDeletion(ctx context.Context, out *result) error {
	deleted := newReplica("adapter-for-nobody")
	if err := r.api.Delete(ctx, deleted); err != nil {
		return err
	}
	_, err := await(ctx, 200*time.Millisecond, func(ctx context.Context) error {
		if apierrors.IsNotFound(r.api.Get(ctx, client.ObjectKeyFromObject(deleted), deleted)) {
			return nil
		}
		return errors.Join(errors.New("the deleted model is still there"), r.api.manageVolumes(ctx))
	})
	for i := 0; i < 3 && err == nil; i++ {
		replica := newReplica(fmt.Sprint("new-", i))
		if err := r.api.Create(ctx, replica); err != nil {
			return err
		}
		var seconds float64
		seconds, err = await(ctx, 50*time.Millisecond, func(ctx context.Context) error {
			err := r.api.watched.Get(ctx, client.ObjectKeyFromObject(replica), replica)
			if !apimeta.IsStatusConditionTrue(replica.Status.Conditions, shoalv1alpha1.ConditionImageReadable) {
				return cmp.Or(err, errors.New("the new model is not readable"))
			}
			return nil
		})
		out.NewModelSeconds = max(out.NewModelSeconds, seconds)
		fmt.Printf("  after a deletion, a new model is readable in %.1f s\n", seconds)
	}
	if err == nil {
		_, err = await(ctx, time.Second, r.checkStatuses)
	}
	return cmp.Or(err, r.awaitRest(ctx))
}

// measureScaleUp creates 500 Pods, and then lets them run, each at 50 Pods a second.
func (r *region) measureScaleUp(ctx context.Context, out *result) error {
	before := r.usage(controller)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var err error
	pods := make([]*corev1.Pod, 500)
	for i := range pods {
		<-tick.C
		pods[i] = newPod(fmt.Sprint("new-", i), i%r.Nodes, modelName(r.Models-1))
		err = cmp.Or(err, r.api.Create(ctx, pods[i]))
	}
	for _, pod := range pods {
		<-tick.C
		err = cmp.Or(err, r.api.runPod(ctx, pod))
	}
	err = cmp.Or(err, r.awaitRest(ctx))
	out.ScaleUpCPUSeconds = r.usage(controller).cpuSeconds - before.cpuSeconds
	fmt.Printf("  500 new Pods: %.2f CPU seconds of the controller\n", out.ScaleUpCPUSeconds)
	return err
}

// measureRestarts kills each component. All preloaded models then enter or leave the nodes' memory,
// so that a status which has merely stayed does not count as right.
func (r *region) measureRestarts(ctx context.Context, out *result) error {
	for _, name := range []string{controller, tracker} {
		before := r.nodes.dropped.Load()
		r.processes[name].kill()
		r.nodes.inMemory.Store(!r.nodes.inMemory.Load())
		if err := r.start(ctx, name); err != nil {
			return err
		}
		seconds, err := await(ctx, time.Second, r.checkStatuses)
		if err := cmp.Or(err, retry.Sleep(ctx, reportEvery), r.awaitRest(ctx), r.checkStatuses(ctx)); err != nil {
			return err
		}
		got := restart{Seconds: seconds, Dropped: r.nodes.dropped.Load() - before, PeakMiB: r.usage(name).peakMiB}
		out.Restarts[name] = got
		fmt.Printf("  restarted %s: right after %.0f s, %d dropped models, at most %.0f MiB\n", name, seconds, got.Dropped, got.PeakMiB)
	}
	return nil
}
