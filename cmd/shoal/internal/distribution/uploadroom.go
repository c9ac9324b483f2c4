package distribution

import (
	"context"
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

// This file lets an upload ask the hub to give up unused images for it.

// roomAttempts last about five minutes, in which the hub may first serve another model.
var roomAttempts = retry.Policy{Tries: 30, Base: time.Second, Max: 15 * time.Second}

// roomAnswerTime limits the wait for the hub, which asks the sources of the images that it would give up.
const roomAnswerTime = 10 * time.Minute

// lacksRoom reports whether the built-in registry has refused an upload before it began.
func lacksRoom(err error) bool {
	refused, ok := errors.AsType[*registry.Error](err)
	return ok && refused.Reserving && builtin.IsFull(err)
}

// sendWithRoom is sendFiles, but tries again for as long as the hub makes room.
func (r *distribution) sendWithRoom(ctx context.Context, d *v1alpha1.ModelDistribution) (err error) {
	for attempt := range roomAttempts.Attempts(ctx) {
		if err = r.sendFiles(ctx, d); !lacksRoom(err) || attempt.Last() {
			return err
		}
		if r.roomRequests == 0 {
			fmt.Fprintln(r.Progress, "the built-in registry is full, so the hub looks for unused images")
		}
		if mayFit, askErr := r.askForRoom(ctx, d.Status.Upload.Key); !mayFit {
			return errors.Join(err, askErr)
		}
	}
	return ctx.Err()
}

// askForRoom reports whether another try of the upload with a key may succeed.
func (r *distribution) askForRoom(ctx context.Context, key string) (mayFit bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, roomAnswerTime)
	defer cancel()
	request := builtin.RoomRequest(key, r.roomRequests)
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, builtin.RoomAnnotation, request)
	options := metav1.PatchOptions{FieldManager: distributeManager}
	if _, err = r.distributions.Namespace(r.is.namespace).Patch(ctx, r.is.name, types.MergePatchType, patch, options); err != nil {
		return false, fmt.Errorf("ask the hub for room: %w", readable(err))
	}
	r.roomRequests++
	err = r.follow(ctx, r.is, func(all []*v1alpha1.ModelDistribution) (bool, error) {
		if len(all) == 0 || all[0].Annotations[builtin.UploadAnnotation] != key {
			return false, errors.New("the object was deleted, or another upload has replaced this one")
		}
		upload := all[0].Status.Upload
		isAnswered := upload != nil && upload.Room != nil && upload.Room.Request == request
		mayFit = isAnswered && upload.Room.MayFit
		return isAnswered, nil
	})
	if err != nil {
		return false, fmt.Errorf("wait for the hub to make room: %w", err)
	}
	return mayFit, nil
}
