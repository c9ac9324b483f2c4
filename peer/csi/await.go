package csi

import (
	"cmp"
	"context"
	"maps"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// The kubelet gives a call two minutes. After an error it pauses before it calls again: half a second, then a second, and
// so on up to 122 s. All Pods with the same claim share these pauses, and no answer but success shortens them. A model that
// arrives during a pause is mounted only after it. So the driver answers with as few errors as it can.
const (
	// maxWait is the limit of a call. It ends answerTime before the kubelet's deadline, so that the answer is shown.
	maxWait, answerTime = 118 * time.Second, 2 * time.Second
	// retryPause is the pause after a refusal, within one call.
	retryPause = 10 * time.Second
	// toldLasts is how long the driver remembers that it has answered with a refusal: longer than a pause and a call.
	toldLasts = 5 * time.Minute
)

// told is the last refusal with which the driver has answered for a volume.
type told struct {
	reason string // of package stuck
	at     time.Time
}

// awaitModel makes the node fetch the volume's model, and returns its folder. If that takes too long, the error reports
// the progress of the download, or why the volume is refused. id is the volume's ID, which Pods with one claim share.
func (d *Driver) awaitModel(ctx context.Context, id string, v Volume) (string, error) {
	waiting, cancel := withinCall(ctx, maxWait)
	defer cancel()
	for {
		dir, progress, refused := d.tryVolume(waiting, v)
		switch {
		case dir != "":
			d.forgetRefusal(id)
			return dir, nil
		case ctx.Err() != nil:
			return "", interrupted(ctx)
		case refused == nil:
			return "", status.Error(codes.Unavailable, progress.String(v.displayName())+whoActs(progress.Trouble))
		}
		d.noteAnswer(v, refused)
		// The kubelet does not call NodeUnpublishVolume after FailedPrecondition. Also, the next try has to look the
		// image up again: it may have been corrected.
		if err := d.cfg.Node.ReleaseVolume(v.Target); err != nil {
			d.log.Error("cannot release a model", "model", v.displayName(), "error", err)
		}
		reason := stuck.CauseOf(refused, stuck.MountFailed).Reason
		if d.rememberRefusal(id, reason) || !mayPass(v, reason) || !pauseForRetry(waiting) {
			d.log.Warn("a Pod cannot have its model", "model", v.displayName(), "pod", v.Pod, "error", refused)
			return "", status.Error(codes.FailedPrecondition, refused.Error()+whoActs(refused))
		}
	}
}

// whoActs returns the end of an answer, which the kubelet turns into an Event of the Pod. err may be nil.
func whoActs(err error) string {
	return cmp.Or(problem.NeedsOf(err), stuck.Needs(problem.ReasonOf(err))).Note()
}

// withinCall returns a context that ends after `wait`, or earlier if the call needs its answer.
func withinCall(ctx context.Context, wait time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		wait = max(0, min(wait, time.Until(deadline)-answerTime))
	}
	return context.WithTimeout(ctx, wait)
}

// tryVolume requests a volume, and waits for its folder. If ctx ends first, it returns the progress instead.
func (d *Driver) tryVolume(ctx context.Context, v Volume) (dir string, _ Progress, refused error) {
	if _, err := d.cfg.Node.RequestVolume(ctx, v); err != nil {
		return "", Progress{}, err
	}
	before, began := d.cfg.Node.VolumeProgress(v.Target), time.Now()
	dir, err := d.cfg.Node.AwaitVolume(ctx, v.Target)
	if err != nil && ctx.Err() != nil {
		return "", d.cfg.Node.VolumeProgress(v.Target).WithRate(before, time.Since(began)), nil
	}
	return dir, Progress{}, err
}

// mayPass reports whether another try within the same call makes sense after a refusal.
func mayPass(v Volume, reason string) bool {
	switch reason {
	case stuck.ImageDamaged: // each try would download up to the wrong bytes
		return false
	case stuck.ImageRefused: // only another call brings the corrected Secret of an inline volume
		return !v.Inline()
	}
	return true
}

// pauseForRetry waits for retryPause, and reports whether there is time for another try. A try that the deadline cuts
// short would report a download instead of the refusal.
func pauseForRetry(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline) > retryPause+answerTime && retry.Sleep(ctx, retryPause) == nil
}

// rememberRefusal reports whether the reason is new for the volume. A new one is answered at once, so that the Pod's events
// show it without the help of the controller.
func (d *Driver) rememberRefusal(id, reason string) (isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.told, func(_ string, t told) bool { return time.Since(t.at) > toldLasts })
	isNew = d.told[id].reason != reason
	d.told[id] = told{reason, time.Now()}
	return isNew
}

func (d *Driver) forgetRefusal(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.told, id)
}
