package csi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// selectionWait is how long a Pod waits for the models of a selector. It fits into one call of the kubelet.
const selectionWait = 90 * time.Second

// selector is a Node that can show models by their labels, which one that is being uninstalled
// cannot. It calls label with each folder before that is visible.
type selector interface {
	// OpenSelection returns a folder that follows v.Selection until ReleaseVolume. It first waits until the models
	// that match now are there or have failed, or until ctx ends. If the disk refuses the folder, it returns "", and
	// tells the Pod.
	OpenSelection(ctx context.Context, v Volume, label func(dir string)) (dir string)
	// ResumeSelections continues with those that RestoreVolumes has kept.
	ResumeSelections(label func(dir string))
	// CheckSelection tells the Pod with a UID if nothing updates the selection at target.
	CheckSelection(target, podUID string)
}

// resumeSelections continues with the selections of the last run, as far as the node knows them.
func (d *Driver) resumeSelections(node selector) error {
	node.ResumeSelections(d.labelModel)
	targets, err := d.cfg.Mounts.Selections()
	for _, target := range targets {
		if found := podOfTarget.FindStringSubmatch(target); found != nil && strings.HasPrefix(target, d.root+"/") {
			node.CheckSelection(target, found[1])
		}
	}
	return err
}

var podOfTarget = regexp.MustCompile(`/([^/]+)/volumes/kubernetes\.io~csi/[^/]+/mount$`)

// publishSelection mounts a volume with a selector. No model keeps the Pod from starting.
func (d *Driver) publishSelection(ctx context.Context, v Volume) error {
	node, ok := d.cfg.Node.(selector)
	if !ok {
		return status.Error(codes.FailedPrecondition, "this node mounts no volumes with a selector: run the Pod on another one")
	}
	waiting, cancel := withinCall(ctx, selectionWait)
	defer cancel()
	var err error
	switch dir := node.OpenSelection(waiting, v, d.labelModel); {
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case dir == "": // the Pod gets an empty folder
		err = errors.Join(os.MkdirAll(v.Target, 0o555), os.Chmod(v.Target, 0o555))
	default:
		d.labelModel(dir)
		err = d.cfg.Mounts.Mount(dir, v.Target)
	}
	if err != nil {
		err = fmt.Errorf("mount the models with the labels %s: %w", v.Selection.Selector, errors.Join(err, d.cfg.Node.ReleaseVolume(v.Target)))
		if ctx.Err() == nil {
			d.noteAnswer(v, err)
		}
		return status.Error(codes.Unavailable, err.Error()+whoActs(err))
	}
	d.noteAnswer(v, nil)
	d.log.Info("models are mounted by their labels", "selector", v.Selection.Selector, "pod", v.Pod, "path", v.Target)
	return nil
}
