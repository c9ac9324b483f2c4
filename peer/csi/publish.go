package csi

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// errReplaced ends a call when the kubelet makes another one for the same volume.
var errReplaced = errors.New("another call for this volume came after this one")

// call is a call from the kubelet that is being answered.
type call struct {
	cancel context.CancelCauseFunc
	done   chan struct{}
}

// startCall makes this the only call for the target. It cancels any earlier call, because the kubelet is no longer
// waiting for that call. The caller must call end when it is done.
func (d *Driver) startCall(ctx context.Context, target string) (_ context.Context, end func(), err error) {
	for {
		d.mu.Lock()
		other := d.calls[target]
		if other == nil {
			break
		}
		d.mu.Unlock()
		other.cancel(errReplaced)
		select {
		case <-other.done:
		case <-ctx.Done():
			return nil, nil, interrupted(ctx)
		}
	}
	defer d.mu.Unlock()
	ctx, cancel := context.WithCancelCause(ctx)
	mine := &call{cancel, make(chan struct{})}
	d.calls[target] = mine
	return ctx, func() {
		d.mu.Lock()
		delete(d.calls, target)
		d.mu.Unlock()
		cancel(nil)
		close(mine.done)
	}, nil
}

// interrupted returns the answer to a call that has ended early. The status code tells the kubelet that the volume may
// still be mounted. So the kubelet unpublishes it when the Pod is deleted.
func interrupted(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errReplaced) {
		return status.Error(codes.Aborted, errReplaced.Error())
	}
	return status.Error(codes.Unavailable, "the call was ended before the model was there")
}

// NodePublishVolume implements csi.NodeServer. It waits for the model and mounts it.
func (d *Driver) NodePublishVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	v, err := d.parseVolume(ctx, req)
	if err != nil {
		d.noteAnswer(v, err)
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	ctx, end, err := d.startCall(ctx, v.Target)
	if err != nil {
		return nil, err
	}
	defer end()
	if v.isRegistry {
		return d.publishRegistry(v)
	}
	if v.isProgram {
		return d.publishProgram(v)
	}
	mounted, err := d.cfg.Mounts.List()
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if _, ok := mounted[v.Target]; ok { // the kubelet was restarted, or did not get the answer
		return &csi.NodePublishVolumeResponse{}, nil
	}
	if v.Selection.Selector != "" {
		return &csi.NodePublishVolumeResponse{}, d.publishSelection(ctx, v)
	}
	dir, err := d.awaitModel(ctx, req.GetVolumeId(), v)
	if err != nil {
		return nil, err
	}
	d.labelModel(dir)
	if err := d.mount(ctx, dir, v); err != nil {
		d.log.Error("cannot mount a model", "model", v.displayName(), "pod", v.Pod, "error", err)
		err = fmt.Errorf("%s is on this node but cannot be mounted: %w", v.displayName(), err)
		d.noteAnswer(v, err)
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	d.noteAnswer(v, nil)
	d.log.Info("a model is mounted", "model", v.displayName(), "pod", v.Pod, "path", v.Target)
	return &csi.NodePublishVolumeResponse{}, nil
}

// noteAnswer tells the node about an answer to the kubelet, so that the cause reaches the cluster's status.
func (d *Driver) noteAnswer(v Volume, refused error) {
	if v.Target != "" {
		d.cfg.Node.NoteAnswer(v, refused)
	}
}

// mount shows the model's folder in the layout that the volume asks for.
func (d *Driver) mount(ctx context.Context, dir string, v Volume) error {
	if !v.isCache() {
		return d.cfg.Mounts.Mount(dir, v.Target)
	}
	cache, err := d.cfg.Node.MakeCache(ctx, dir, v.Target, v.cache())
	if err != nil {
		return err
	}
	d.labelModel(cache)
	return d.cfg.Mounts.Mount(cache, v.Target)
}

// NodeUnpublishVolume implements csi.NodeServer. It unmounts the model.
func (d *Driver) NodeUnpublishVolume(ctx context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if req.GetVolumeId() == "" {
		return nil, status.Error(codes.InvalidArgument, "the volume has no ID")
	}
	target, err := d.resolveTarget(req.GetTargetPath())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	_, end, err := d.startCall(ctx, target)
	if err != nil {
		return nil, err
	}
	defer end()
	if err := d.cfg.Mounts.Unmount(target); err != nil {
		return nil, status.Errorf(codes.Internal, "unmount the model: %v", err)
	}
	if err := d.cfg.Node.ReleaseVolume(target); err != nil {
		return nil, status.Errorf(codes.Internal, "release the model: %v", err)
	}
	d.noteAnswer(Volume{Target: target}, nil)
	d.log.Info("a model is unmounted", "path", target)
	return &csi.NodeUnpublishVolumeResponse{}, nil
}
